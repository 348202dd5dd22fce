//! The result of drills. `record` is its JSON form, from which every other form is made.

pub mod compare;
pub mod files;
mod html;
mod junit;
mod markdown;
pub mod record;
pub mod text;
mod timeline;

#[cfg(test)]
mod tests;
