//! Tests that generate the tables in `docs/reference` from the code, and fail if a page differs. `make bless` rewrites the pages.

mod advice;
mod command_line;
mod commands;
mod fields;
mod node_file;
mod page;
mod spec_file;

use page::Page;
use pgstead_api::Code;

#[test]
fn the_http_api_page_names_every_error_code() {
    let page = Page::read("http-api.md");
    for code in Code::ALL {
        let (status, name) = (code.status().as_u16(), code.as_str());
        let mut rows = page.text().lines().filter(|line| line.starts_with(&format!("| {status} |")));
        assert!(rows.any(|row| row.contains(&format!("`{name}`"))), "http-api.md lacks {status} `{name}`");
    }
}
