//! Paths on the command line.

use std::path::PathBuf;

use clap::builder::{PathBufValueParser, TypedValueParser};
use node::input::argument;

/// Returns the parser for an argument that is a path.
pub(crate) fn parser() -> impl TypedValueParser<Value = PathBuf> {
    PathBufValueParser::new().try_map(|typed| typed.to_str().map(argument).unwrap_or(Ok(typed)))
}
