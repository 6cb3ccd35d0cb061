//! Parses a position in a partition, as given to `--from`, `--until` and `--to`.

pub use vltava_admin::place::Place;
use vltava_host::clock;

pub fn place(text: &str) -> Result<Place, String> {
    Place::parse(text, clock::now().value()).map_err(|error| error.to_string())
}
