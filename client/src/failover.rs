//! Sends a request to each of a cluster's nodes in turn, until one of them gives a definite answer.

use std::error::Error;
use std::sync::atomic::{AtomicUsize, Ordering};

use bytes::Bytes;
use reqwest::StatusCode;
use serde::de::DeserializeOwned;

use crate::{ClientError, Endpoint};

/// The length at which a response is truncated, so that a faulty server can't exhaust our memory.
const BODY_BYTES_MAX: usize = 1 << 20;

/// An HTTP client for a set of interchangeable nodes.
#[derive(Debug)]
pub(crate) struct Failover {
    http: reqwest::Client,
    nodes: Vec<Endpoint>,
    /// The index of the node that last gave a definite answer. It's tried first, so that a dead
    /// node doesn't delay every request. This is only a hint, so relaxed ordering is enough.
    preferred: AtomicUsize,
}

/// A successful response, and the node to blame if its contents turn out to be invalid.
pub(crate) struct Reply<T> {
    pub(crate) node: Endpoint,
    pub(crate) body: T,
}

impl Failover {
    pub(crate) const fn new(http: reqwest::Client, nodes: Vec<Endpoint>) -> Self {
        Self {
            http,
            nodes,
            preferred: AtomicUsize::new(0),
        }
    }

    pub(crate) async fn get<T: DeserializeOwned>(
        &self,
        path: &str,
    ) -> Result<Reply<T>, ClientError> {
        self.request(path, None).await
    }

    pub(crate) async fn post<T: DeserializeOwned>(
        &self,
        path: &str,
        json: &str,
    ) -> Result<Reply<T>, ClientError> {
        self.request(path, Some(json)).await
    }

    /// Tries each node at most once. `path` isn't escaped, because the API's parameters contain
    /// only letters and digits.
    async fn request<T: DeserializeOwned>(
        &self,
        path: &str,
        json: Option<&str>,
    ) -> Result<Reply<T>, ClientError> {
        let first = self.preferred.load(Ordering::Relaxed);
        let candidates = self
            .nodes
            .iter()
            .enumerate()
            .cycle()
            .skip(first)
            .take(self.nodes.len());

        let mut attempts = Vec::new();
        for (index, node) in candidates {
            let node = node.clone();
            let (status, body) = match self.send(node.url(path), json).await {
                Ok(response) => response,
                Err(error) => {
                    let why = describe_failure(&error);
                    attempts.push(ClientError::NoResponse { node, why });
                    continue;
                }
            };

            // This node couldn't get a decision, but another one might still reach a quorum.
            if status == StatusCode::BAD_GATEWAY {
                attempts.push(error_response(node, status, &body));
                continue;
            }

            self.preferred.store(index, Ordering::Relaxed);
            if status != StatusCode::OK {
                return Err(error_response(node, status, &body));
            }
            return match serde_json::from_slice(&body) {
                Ok(body) => Ok(Reply { node, body }),
                Err(error) => Err(ClientError::invalid(node, &error)),
            };
        }

        Err(ClientError::AllNodesFailed { attempts })
    }

    async fn send(
        &self,
        url: String,
        json: Option<&str>,
    ) -> Result<(StatusCode, Bytes), reqwest::Error> {
        let request = match json {
            Some(json) => self
                .http
                .post(url)
                .body(json.to_owned())
                .header("content-type", "application/json"),
            None => self.http.get(url),
        };
        let mut response = request.send().await?;
        let status = response.status();

        let mut body = Vec::new();
        while let Some(chunk) = response.chunk().await? {
            let remaining = BODY_BYTES_MAX.saturating_sub(body.len());
            if remaining == 0 {
                break;
            }
            body.extend(chunk.iter().take(remaining));
        }
        Ok((status, body.into()))
    }
}

fn error_response(node: Endpoint, status: StatusCode, body: &[u8]) -> ClientError {
    ClientError::ErrorResponse {
        node,
        status: status.as_u16(),
        message: error_text(body),
    }
}

/// Extracts the messages from an Octez error trace, falling back to the whole body.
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

/// Describes a network error with its chain of causes, which reqwest's own message omits.
fn describe_failure(error: &reqwest::Error) -> String {
    let mut text = if error.is_timeout() {
        "timed out".to_owned()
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
