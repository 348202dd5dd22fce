//! The macros of `pgstead-api`. Its routes and types carry utoipa's attributes, but only its unit tests expand them, to write
//! `docs/openapi.json`. Every other build reads the method and the path of a route from them, and nothing else.

use proc_macro::{Group, TokenStream, TokenTree};

/// Makes the `Handler` of a function, under the function's name in capitals. It takes the arguments of `utoipa::path`, beginning with
/// the method and `path = "…"`. It adds the response `4XX`, and `5XX` for every method but `get`.
#[proc_macro_attribute]
pub fn route(arguments: TokenStream, handler: TokenStream) -> TokenStream {
    let words: Vec<String> = arguments.clone().into_iter().take(5).map(|word| word.to_string()).collect();
    let mut from_fn = handler.clone().into_iter().skip_while(|word| !is_word(word, "fn"));
    let (name, method, path) = match (from_fn.nth(1), words.as_slice()) {
        (Some(name), [method, _, key, _, path]) if key == "path" => (name, method.to_uppercase(), path),
        _ => return code(r#"compile_error!("expected #[route(METHOD, path = \"…\", …)] on a function");"#),
    };
    let mut all = code(&format!(
        "pub(super) const {constant}: crate::routing::Handler = crate::routing::Handler {{
            method: {method:?},
            path: {path},
            call: |request, app| axum::handler::Handler::call({name}, request, app),
            #[cfg(test)]
            describe: || {{
                #[derive(utoipa::OpenApi)]
                #[openapi(paths({name}))]
                struct One;
                <One as utoipa::OpenApi>::openapi()
            }},
        }};
        #[cfg_attr(test, utoipa::path({arguments}))]",
        constant = name.to_string().to_uppercase(),
        arguments = with_problems(arguments, if method == "GET" { &["4XX"] } else { &["4XX", "5XX"] }),
    ));
    all.extend(handler);
    all
}

fn with_problems(arguments: TokenStream, statuses: &[&str]) -> TokenStream {
    let rest = r#"body = crate::problem::Problem, content_type = "application/problem+json""#;
    let mut words: Vec<TokenTree> = arguments.into_iter().collect();
    let list = words.iter().position(|word| is_word(word, "responses")).and_then(|at| words.get_mut(at + 1));
    if let Some(TokenTree::Group(list)) = list {
        let problems = statuses.iter().map(|status| code(&format!("(status = {status:?}, {rest}),")));
        *list = Group::new(list.delimiter(), problems.chain([list.stream()]).collect());
    }
    words.into_iter().collect()
}

/// Accepts the attributes of utoipa's derive of this name, and generates nothing.
#[proc_macro_derive(ToSchema, attributes(schema))]
pub fn to_schema(_: TokenStream) -> TokenStream {
    TokenStream::new()
}

/// Accepts the attributes of utoipa's derive of this name, and generates nothing.
#[proc_macro_derive(IntoParams, attributes(into_params, param))]
pub fn into_params(_: TokenStream) -> TokenStream {
    TokenStream::new()
}

fn is_word(token: &TokenTree, word: &str) -> bool {
    matches!(token, TokenTree::Ident(name) if name.to_string() == word)
}

fn code(text: &str) -> TokenStream {
    text.parse().expect("the text is made of tokens that the compiler has read")
}
