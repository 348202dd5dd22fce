//! The web console: HTML pages that every daemon renders from the answers of its own API.

mod widgets;
