//! Checks of the repository itself, one file per subject.

mod arrows;
mod documents;
mod findings;
mod layers;
mod links;
mod majors;
mod postgres_programs;
mod sources;
