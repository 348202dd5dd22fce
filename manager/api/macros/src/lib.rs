//! The macros of `pgstead-api`. Its routes and types carry utoipa's attributes, but only its unit tests expand them, to write
//! `docs/openapi.json`. Every other build reads the method and the path of a route from them, and nothing else.

use proc_macro::{TokenStream, TokenTree};

/// Declares a handler as a route. It takes the arguments of `utoipa::path`, beginning with the method and `path = "…"`.
#[proc_macro_attribute]
pub fn route(arguments: TokenStream, handler: TokenStream) -> TokenStream {
    let words: Vec<String> = arguments.clone().into_iter().take(5).map(|word| word.to_string()).collect();
    let mut from_fn = handler.clone().into_iter().skip_while(|word| !is_word(word, "fn"));
    let (name, method, path) = match (from_fn.nth(1), words.as_slice()) {
        (Some(name), [method, _, key, _, path]) if key == "path" => (name, method.to_uppercase(), path),
        _ => return code(r#"compile_error!("expected #[route(METHOD, path = \"…\", …)] on a function");"#),
    };
    let mut all = code(&format!(
        "const {constant}: crate::routing::Route = crate::routing::Route {{
            method: axum::routing::MethodFilter::{method},
            path: {path},
            handle: |request, app| axum::handler::Handler::call({name}, request, app),
            #[cfg(test)]
            describe: || {{
                #[derive(utoipa::OpenApi)]
                #[openapi(paths({name}))]
                struct One;
                <One as utoipa::OpenApi>::openapi()
            }},
        }};
        #[cfg_attr(test, utoipa::path({arguments}))]",
        constant = constant_of(&name),
    ));
    all.extend(handler);
    all
}

/// The routes of these handlers, as a `Vec<Route>`.
#[proc_macro]
pub fn routes(handlers: TokenStream) -> TokenStream {
    let names = handlers.into_iter().filter(|word| matches!(word, TokenTree::Ident(_)));
    code(&format!("Vec::from([{}])", names.map(|name| constant_of(&name)).collect::<Vec<_>>().join(", ")))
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

fn constant_of(handler: &TokenTree) -> String {
    format!("ROUTE_{}", handler.to_string().to_uppercase())
}

fn code(text: &str) -> TokenStream {
    text.parse().expect("the text is made of tokens that the compiler has read")
}
