//! Paths on the command line.

use std::path::PathBuf;

use clap::builder::{PathBufValueParser, TypedValueParser};
use node::input::argument;

use crate::local::user::check_links;

/// Returns the parser for an argument that is a path.
pub(crate) fn parser() -> impl TypedValueParser<Value = PathBuf> {
    PathBufValueParser::new().try_map(|typed| {
        let path = typed.to_str().map(argument).unwrap_or(Ok(typed))?;
        check_links(&path)
            .map(|()| path)
            .map_err(|error| error.what)
    })
}
