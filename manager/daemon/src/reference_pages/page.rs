//! A page of `docs/reference`: hand-written text around blocks that a test generates.

use std::ops::Range;
use std::path::{Path, PathBuf};

const BLOCK_END: &str = "<!-- end -->";

pub struct Page {
    path: PathBuf,
    text: String,
}

impl Page {
    pub fn read(name: &str) -> Self {
        let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../docs/reference").join(name);
        Self { text: std::fs::read_to_string(&path).unwrap(), path }
    }

    pub fn text(&self) -> &str {
        &self.text
    }

    /// The text between `<!-- generated: NAME -->` and the next `<!-- end -->`.
    pub fn block(&self, name: &str) -> &str {
        &self.text[self.block_range(name)]
    }

    pub fn set_block(&mut self, name: &str, lines: &[String]) {
        let range = self.block_range(name);
        self.text.replace_range(range, &format!("\n\n{}\n\n", lines.join("\n").trim()));
    }

    /// Fails unless the file on disk has the blocks that were set. With `PGSTEAD_BLESS`, rewrites the file first.
    pub fn assert_current(&self) {
        if std::env::var_os("PGSTEAD_BLESS").is_some() {
            std::fs::write(&self.path, &self.text).unwrap();
        }
        let stored = std::fs::read_to_string(&self.path).unwrap();
        let difference = stored.lines().zip(self.text.lines()).find(|(stored, generated)| stored != generated);
        let path = self.path.display();
        assert!(stored == self.text, "{path} is out of date; run `make bless`. First difference: {difference:#?}");
    }

    fn block_range(&self, name: &str) -> Range<usize> {
        let marker = format!("<!-- generated: {name} -->");
        let start = self.text.find(&marker).unwrap_or_else(|| panic!("the page lacks {marker}")) + marker.len();
        start..start + self.text[start..].find(BLOCK_END).unwrap()
    }
}

pub fn table_head(columns: &[&str]) -> Vec<String> {
    vec![table_row(columns), format!("|{}", "---|".repeat(columns.len()))]
}

pub fn table_row(cells: &[&str]) -> String {
    let cells: Vec<String> = cells.iter().map(|cell| cell.replace('\n', " ").replace('|', "\\|")).collect();
    format!("| {} |", cells.join(" | "))
}
