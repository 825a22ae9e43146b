//! The framing of the join and drill protocols: JSON, prefixed with its length as a big-endian
//! `u16`.

use std::io;

use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};

pub(super) async fn write(
    stream: &mut (impl AsyncWrite + Unpin),
    message: &impl Serialize,
) -> io::Result<()> {
    let json = serde_json::to_vec(message)?;
    let length = u16::try_from(json.len()).map_err(io::Error::other)?;

    stream.write_u16(length).await?;
    stream.write_all(&json).await?;
    stream.flush().await
}

/// Reads one message as untrusted input, failing with `InvalidInput` if it is malformed.
pub(super) async fn read<T: DeserializeOwned>(
    stream: &mut (impl AsyncRead + Unpin),
) -> io::Result<T> {
    let length = stream.read_u16().await?;
    let mut json = vec![0; length.into()];
    stream.read_exact(&mut json).await?;

    crate::input::parse_untrusted_json(&json)
        .map_err(|error| io::Error::new(io::ErrorKind::InvalidInput, error))
}
