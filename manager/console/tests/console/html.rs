//! Reads a page as a visitor does: its words, and the fields of its forms.

/// The text from the first `start` to the next `end`.
pub fn between<'a>(html: &'a str, start: &str, end: &str) -> &'a str {
    let (_, rest) = html.split_once(start).unwrap_or_else(|| panic!("no {start} in {html}"));
    rest.split_once(end).unwrap_or_else(|| panic!("no {end} after {start} in {html}")).0
}

pub fn words(html: &str) -> String {
    let texts = html.split('<').map(|part| part.split_once('>').map_or(part, |(_, text)| text));
    texts.flat_map(str::split_whitespace).collect::<Vec<_>>().join(" ")
}

#[track_caller]
pub fn assert_says(html: &str, expected: &[&str]) {
    let words = words(html);
    for text in expected {
        assert!(words.contains(text), "no {text:?} in: {words}");
    }
}

/// The value of an attribute in the text of a tag.
pub fn attribute(tag: &str, name: &str) -> Option<String> {
    let value = tag.split_once(&format!(" {name}=\""))?.1.split('"').next()?;
    Some(value.replace("&quot;", "\"").replace("&lt;", "<").replace("&gt;", ">").replace("&amp;", "&"))
}

/// The names and values that a browser would submit from the page's content, apart from the pressed button.
pub fn form_fields(html: &str) -> Vec<(String, String)> {
    let (mut fields, mut select) = (Vec::new(), String::new());
    for tag in between(html, "<main", "</main>").split('<').filter_map(|part| part.split('>').next()) {
        let (name, value) = (attribute(tag, "name").unwrap_or_default(), attribute(tag, "value").unwrap_or_default());
        let is_choice = matches!(attribute(tag, "type").as_deref(), Some("checkbox" | "radio"));
        match tag.split(' ').next() {
            Some("input") if !is_choice || tag.ends_with(" checked") => fields.push((name, value)),
            Some("select") => select = name,
            Some("option") if tag.ends_with(" selected") => fields.push((select.clone(), value)),
            _ => {}
        }
    }
    fields
}
