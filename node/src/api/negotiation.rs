//! Content negotiation. Octez clients also support BSON and a binary format, but all of them accept
//! JSON, so that is all we implement.

use hyper::header::{self, HeaderMap, HeaderValue};

const JSON: &str = "application/json";

/// Returns whether the request body is declared as JSON.
///
/// A missing content type counts as JSON, except from a browser, which we recognize by `Origin`.
/// Any web page can post an untyped body to a signer on the visitor's machine, whereas posting JSON
/// requires a CORS preflight.
pub(crate) fn has_json_body(headers: &HeaderMap) -> bool {
    match headers.get(header::CONTENT_TYPE) {
        Some(value) => media_type(value).is_some_and(is_json),
        None => !headers.contains_key(header::ORIGIN),
    }
}

/// Returns whether the client accepts a JSON response.
///
/// Weights are ignored unless they are zero, because Octez sends the invalid `q=1000`.
pub(crate) fn accepts_json(headers: &HeaderMap) -> bool {
    if !headers.contains_key(header::ACCEPT) {
        return true;
    }

    headers
        .get_all(header::ACCEPT)
        .iter()
        .filter_map(|value| value.to_str().ok())
        .flat_map(|value| value.split(','))
        .any(range_allows_json)
}

/// Evaluates one item of an `Accept` header, such as `application/*;q=0.5`.
fn range_allows_json(range: &str) -> bool {
    let mut parts = range.split(';').map(str::trim);
    let covers = parts.next().is_some_and(|range| {
        is_json(range) || range == "*/*" || range.eq_ignore_ascii_case("application/*")
    });
    covers && !parts.any(is_zero_weight)
}

/// Returns a content type without its parameters.
fn media_type(value: &HeaderValue) -> Option<&str> {
    value.to_str().ok()?.split(';').next().map(str::trim)
}

fn is_json(media_type: &str) -> bool {
    media_type.eq_ignore_ascii_case(JSON)
}

fn is_zero_weight(parameter: &str) -> bool {
    parameter
        .split_once('=')
        .filter(|(name, _)| name.trim().eq_ignore_ascii_case("q"))
        .is_some_and(|(_, weight)| weight.trim().parse().is_ok_and(|weight: f32| weight <= 0.0))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn headers(name: header::HeaderName, values: &[&'static str]) -> HeaderMap {
        values
            .iter()
            .map(|value| (name.clone(), HeaderValue::from_static(value)))
            .collect()
    }

    #[test]
    fn a_body_must_be_json_or_have_no_type() {
        for (values, expected) in [
            (&[][..], true),
            (&["application/json"], true),
            (&["Application/JSON; charset=utf-8"], true),
            (&["application/bson"], false),
            (&["text/plain"], false),
            (&["application/x-www-form-urlencoded"], false),
            (&[""], false),
        ] {
            assert_eq!(
                has_json_body(&headers(header::CONTENT_TYPE, values)),
                expected,
                "{values:?}"
            );
        }
    }

    #[test]
    fn a_web_page_cannot_omit_the_content_type() {
        for origin in ["https://example.org", "null"] {
            let mut headers = headers(header::ORIGIN, &[origin]);
            assert!(!has_json_body(&headers), "{origin}");
            headers.insert(header::CONTENT_TYPE, HeaderValue::from_static(JSON));
            assert!(has_json_body(&headers), "{origin}");
        }
    }

    #[test]
    fn a_client_must_accept_json() {
        for (values, expected) in [
            (&[][..], true),
            (&["*/*"], true),
            (&["application/*;q=0.5"], true),
            (&["application/json;q=1000, application/bson;q=100"], true),
            (&["text/html, application/json"], true),
            (&["text/html", "application/json"], true),
            (&["application/json;q=0"], false),
            (&["text/html"], false),
            (&["application/bson, application/octet-stream"], false),
        ] {
            assert_eq!(
                accepts_json(&headers(header::ACCEPT, values)),
                expected,
                "{values:?}"
            );
        }
    }
}
