//! Just enough gRPC to put one value at a time. Like the client for signers, it must use little CPU
//! time. etcd's JSON gateway would be simpler, but would charge etcd for a proxy.

use std::time::Duration;

use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::TcpStream;
use tokio::time::timeout;

use crate::bench::Error;
use crate::bench::load::Client;

/// How long a response may take.
const TIMEOUT: Duration = Duration::from_secs(30);

const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";

// The frame types and flags of HTTP/2 (RFC 9113).
const DATA: u8 = 0;
const HEADERS: u8 = 1;
const RST_STREAM: u8 = 3;
const SETTINGS: u8 = 4;
const PING: u8 = 6;
const GOAWAY: u8 = 7;
const WINDOW_UPDATE: u8 = 8;
const END_STREAM: u8 = 1;
const ACK: u8 = 1;
const END_HEADERS: u8 = 4;

/// Lets etcd send more responses than any benchmark asks for, so that we never have to raise it.
const WINDOW_BYTES: u32 = 1 << 30;

const PUT_HEADERS: [(&str, &str); 6] = [
    (":method", "POST"),
    (":scheme", "http"),
    (":authority", "etcd"),
    (":path", "/etcdserverpb.KV/Put"),
    ("content-type", "application/grpc"),
    ("te", "trailers"),
];

const KEY: &[u8] = b"watermark";
/// About the size of an attestation.
const VALUE: [u8; 100] = [0x51; 100];

/// One connection to a member of etcd.
pub(in crate::bench) struct Connection {
    stream: BufReader<TcpStream>,
    next_stream_id: u32,
}

struct Frame {
    kind: u8,
    flags: u8,
    payload: Vec<u8>,
}

impl Connection {
    pub(super) async fn open(port: u16) -> Result<Self, Error> {
        let mut stream = TcpStream::connect(("127.0.0.1", port)).await?;
        stream.set_nodelay(true)?;

        let settings = encode_frame(SETTINGS, 0, 0, &[])?;
        let window = encode_frame(WINDOW_UPDATE, 0, 0, &WINDOW_BYTES.to_be_bytes())?;
        stream
            .write_all(&[PREFACE, &settings, &window].concat())
            .await?;
        Ok(Self {
            stream: BufReader::new(stream),
            next_stream_id: 1,
        })
    }

    async fn exchange(&mut self, request: &[u8]) -> Result<(), Error> {
        self.stream.write_all(request).await?;

        // A call that fails has only trailers, so we don't have to decode their status.
        let mut has_message = false;
        loop {
            let frame = self.read_frame().await?;
            match frame.kind {
                DATA => has_message = true,
                HEADERS if frame.flags & END_STREAM != 0 => break,
                SETTINGS if frame.flags & ACK == 0 => self.acknowledge(SETTINGS, &[]).await?,
                PING if frame.flags & ACK == 0 => self.acknowledge(PING, &frame.payload).await?,
                RST_STREAM | GOAWAY => return Err("it aborted a put".into()),
                _ => {}
            }
        }

        if !has_message {
            return Err("it refused a put".into());
        }
        Ok(())
    }

    async fn read_frame(&mut self) -> Result<Frame, Error> {
        let mut header = [0; 9];
        self.stream.read_exact(&mut header).await?;
        let [high, middle, low, kind, flags, ..] = header;

        let length = u32::from_be_bytes([0, high, middle, low]);
        let mut payload = vec![0; usize::try_from(length)?];
        self.stream.read_exact(&mut payload).await?;
        Ok(Frame {
            kind,
            flags,
            payload,
        })
    }

    async fn acknowledge(&mut self, kind: u8, payload: &[u8]) -> Result<(), Error> {
        let frame = encode_frame(kind, ACK, 0, payload)?;
        Ok(self.stream.write_all(&frame).await?)
    }
}

impl Client for Connection {
    type Request = Vec<u8>;

    fn prepare(&mut self) -> Result<Vec<u8>, Error> {
        // A client's streams have odd numbers.
        let id = self.next_stream_id;
        self.next_stream_id = id.saturating_add(2);

        let headers = encode_frame(HEADERS, END_HEADERS, id, &encode_headers()?)?;
        let message = encode_frame(DATA, END_STREAM, id, &encode_put()?)?;
        Ok([headers, message].concat())
    }

    async fn send(&mut self, request: &Vec<u8>) -> Result<(), Error> {
        let result = timeout(TIMEOUT, self.exchange(request)).await;
        let result = result.unwrap_or_else(|_elapsed| Err("no response".into()));
        Ok(result.map_err(|error| format!("etcd: {error}"))?)
    }
}

fn encode_frame(kind: u8, flags: u8, stream_id: u32, payload: &[u8]) -> Result<Vec<u8>, Error> {
    let [high, low] = u16::try_from(payload.len())?.to_be_bytes();
    let header = [0, high, low, kind, flags];
    Ok([&header[..], &stream_id.to_be_bytes(), payload].concat())
}

/// Encodes each header as a literal that isn't indexed (RFC 7541, section 6.2.2).
fn encode_headers() -> Result<Vec<u8>, Error> {
    let mut block = Vec::new();
    for (name, value) in PUT_HEADERS {
        block.push(0);
        push_with_length(&mut block, name.as_bytes())?;
        push_with_length(&mut block, value.as_bytes())?;
    }
    Ok(block)
}

/// Encodes an uncompressed `PutRequest`, whose first two fields are the key and the value.
fn encode_put() -> Result<Vec<u8>, Error> {
    const LENGTH_DELIMITED: u8 = 2;

    let mut message = Vec::new();
    for (field, bytes) in [(1, KEY), (2, &VALUE[..])] {
        message.push(field << 3 | LENGTH_DELIMITED);
        push_with_length(&mut message, bytes)?;
    }

    let length = u32::try_from(message.len())?.to_be_bytes();
    Ok([&[0], &length[..], &message].concat())
}

/// Both HPACK and Protocol Buffers give a length below 127 as a single byte.
fn push_with_length(out: &mut Vec<u8>, bytes: &[u8]) -> Result<(), Error> {
    out.push(u8::try_from(bytes.len())?);
    out.extend(bytes);
    Ok(())
}
