//! Sends a request to the nodes of a cluster, one after the other.

use std::error::Error;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use reqwest::StatusCode;
use serde::de::DeserializeOwned;

use crate::{Client, ClientError, Endpoint};

/// The maximum size of a response.
const BODY_BYTES_MAX: usize = 1 << 20;

impl Client {
    /// Sends a request to each node once, until one decides. Posts `json`, if there is one. Returns that
    /// node and the body of its response with status 200. All values in `path` are base58 or digits, so
    /// nothing needs escaping.
    pub(crate) async fn ask<T: DeserializeOwned>(
        &self,
        path: &str,
        json: Option<&str>,
    ) -> Result<(Endpoint, T), ClientError> {
        let first = self.preferred.load(Ordering::Relaxed);
        let in_turn = self
            .nodes
            .iter()
            .enumerate()
            .cycle()
            .skip(first)
            .take(self.nodes.len());
        let mut attempts = Vec::new();
        for (number, node) in in_turn {
            let response = self.send(node.url(path), json).await;
            let node = node.clone();
            let (status, body) = match response {
                Ok(response) => response,
                Err(error) => {
                    let why = describe_failure(&error);
                    attempts.push(ClientError::NoResponse { node, why });
                    continue;
                }
            };
            if status != StatusCode::BAD_GATEWAY {
                self.preferred.store(number, Ordering::Relaxed);
            }
            if status == StatusCode::OK {
                return match serde_json::from_slice(&body) {
                    Ok(body) => Ok((node, body)),
                    Err(error) => Err(ClientError::invalid(node, &error)),
                };
            }
            let error = ClientError::ErrorResponse {
                node,
                status: status.as_u16(),
                message: error_text(&body),
            };
            if status != StatusCode::BAD_GATEWAY {
                return Err(error);
            }
            attempts.push(error);
        }
        Err(ClientError::AllNodesFailed { attempts })
    }

    async fn send(
        &self,
        url: String,
        json: Option<&str>,
    ) -> Result<(StatusCode, Bytes), reqwest::Error> {
        let request = match json {
            Some(json) => {
                let request = self.http.post(url).body(json.to_owned());
                request.header("content-type", "application/json")
            }
            None => self.http.get(url),
        };
        let mut response = request.send().await?;
        let status = response.status();
        let mut body = Vec::new();
        while let Some(piece) = response.chunk().await? {
            let room = BODY_BYTES_MAX.saturating_sub(body.len());
            body.extend(piece.iter().take(room));
            if room == 0 {
                break;
            }
        }
        Ok((status, body.into()))
    }
}

/// Returns the `msg` of an octez error trace, or the whole text.
fn error_text(body: &[u8]) -> String {
    #[derive(serde::Deserialize)]
    struct Trace {
        msg: String,
    }
    match serde_json::from_slice::<Vec<Trace>>(body) {
        Ok(trace) if !trace.is_empty() => {
            let lines: Vec<String> = trace.into_iter().map(|error| error.msg).collect();
            lines.join("; ")
        }
        Ok(_) | Err(_) => String::from_utf8_lossy(body).trim().to_owned(),
    }
}

/// Returns the whole chain of causes, because reqwest shows only the first.
fn describe_failure(error: &reqwest::Error) -> String {
    let mut text = if error.is_timeout() {
        "no response in time".to_owned()
    } else {
        "no response".to_owned()
    };
    let mut source = error.source();
    while let Some(cause) = source {
        text = format!("{text}: {cause}");
        source = cause.source();
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_error_trace_is_reduced_to_its_messages() {
        let trace = br#"[{"kind":"temporary","id":"failure","msg":"a"},{"msg":"b"}]"#;
        assert_eq!(error_text(trace), "a; b");
        assert_eq!(error_text(b"[]"), "[]");
        assert_eq!(error_text(b" plain \n"), "plain");
        assert_eq!(error_text(b""), "");
    }
}
