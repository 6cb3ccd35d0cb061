//! The image's maps: what programs can do with them, and what a change costs.

mod growth;
mod maps;
