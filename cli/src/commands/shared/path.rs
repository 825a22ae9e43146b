//! Parses path arguments.

use std::path::PathBuf;

use clap::builder::{PathBufValueParser, TypedValueParser};
use node::input::expand_path_argument;

use crate::local::user::check_links;

/// Returns a parser that expands `~`, and rejects unexpanded shell variables and links that root
/// must not follow.
pub(crate) fn parser() -> impl TypedValueParser<Value = PathBuf> {
    PathBufValueParser::new().try_map(parse)
}

fn parse(raw: PathBuf) -> Result<PathBuf, String> {
    let path = match raw.to_str() {
        Some(text) => expand_path_argument(text)?,
        None => raw,
    };
    check_links(&path).map_err(|error| error.message)?;
    Ok(path)
}
