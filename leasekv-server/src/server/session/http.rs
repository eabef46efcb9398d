//! The pages for health checks and Prometheus. A connection carries one request, whose body is ignored.

use super::shared::Shared;
use crate::server::process::links::Links;

/// The maximum length of a request line and its headers.
pub(crate) const MAX_HEAD_BYTES: usize = 8 << 10;

/// The status and the text of a response.
type Response = (&'static str, String);

/// The page `/live`, which needs nothing from the event loop.
pub(crate) fn liveness(hangs: bool) -> Response {
    match hangs {
        true => ("503 Service Unavailable", "its event loop hangs\n".to_owned()),
        false => ("200 OK", "it lives\n".to_owned()),
    }
}

/// Answers the HTTP request at the beginning of `bytes`, unless it is for [`liveness`]. Returns `true` if a response was
/// written; the connection must then be closed. Returns `false` if the headers are not complete yet.
pub(crate) fn answer(bytes: &[u8], shared: &Shared, links: &Links, to: &mut Vec<u8>) -> bool {
    respond(bytes, |path| page(path, shared, links), to)
}

fn page(path: &str, shared: &Shared, links: &Links) -> Option<Response> {
    let node = &shared.node;
    Some(match path {
        "/metrics" => {
            let text = shared.metrics.text(node, &shared.connections, links);
            ("200 OK", text)
        }
        "/ready" => match node.problem() {
            None => ("200 OK", format!("member {} leads\n", node.leader())),
            Some(problem) => ("503 Service Unavailable", format!("{problem}\n")),
        },
        _ => return None,
    })
}

/// Like [`answer`], but calls `page` to get the response for a path. If `page` returns `None`, the response is a 404.
pub(crate) fn respond(bytes: &[u8], page: impl FnOnce(&str) -> Option<Response>, to: &mut Vec<u8>) -> bool {
    let is_whole = bytes.windows(4).any(|end| end == b"\r\n\r\n");
    if !is_whole && bytes.len() <= MAX_HEAD_BYTES {
        return false;
    }
    let line = bytes.split(|&byte| byte == b'\r').next();
    let line = line.and_then(|line| str::from_utf8(line).ok());
    let words = line.map(|line| line.split(' ').collect::<Vec<_>>());
    let mut allow = "";
    let (status, body) = match words.as_deref() {
        _ if !is_whole => {
            ("431 Request Header Fields Too Large", format!("a request's head may have {MAX_HEAD_BYTES} bytes\n"))
        }
        Some(["GET" | "HEAD", target, _version]) => {
            // The query of the URL is ignored.
            let path = target.split(['?', '#']).next().unwrap_or_default();
            let none = "there are /metrics, /live and /ready\n";
            page(path).unwrap_or_else(|| ("404 Not Found", none.to_owned()))
        }
        Some([_, _, version]) if version.starts_with("HTTP/") => {
            allow = "allow: GET, HEAD\r\n";
            ("405 Method Not Allowed", "GET and HEAD are allowed\n".to_owned())
        }
        _ => ("400 Bad Request", "expected GET PATH HTTP/1.1\n".to_owned()),
    };
    let length = body.len();
    let head = format!(
        "HTTP/1.1 {status}\r\ncontent-type: text/plain; version=0.0.4; charset=utf-8\r\n\
         content-length: {length}\r\n{allow}connection: close\r\n\r\n"
    );
    to.extend_from_slice(head.as_bytes());
    if !bytes.starts_with(b"HEAD ") {
        to.extend_from_slice(body.as_bytes());
    }
    true
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the response to a request, or `None` if the request is incomplete.
    fn answered(request: &[u8]) -> Option<String> {
        let mut to = Vec::new();
        let page = |path: &str| (path == "/live").then(|| liveness(false));
        let is_answered = respond(request, page, &mut to);
        let response = String::from_utf8(to).expect("a text");
        assert_eq!(is_answered, !response.is_empty());
        is_answered.then_some(response)
    }

    #[test]
    fn probes_are_answered_as_http_defines_it() {
        let cases = [
            ("GET /live HTTP/1.1", "200 OK", "it lives\n"),
            ("GET /live?verbose=1 HTTP/1.1", "200 OK", "it lives\n"),
            ("HEAD /live HTTP/1.0", "200 OK", ""),
            ("HEAD / HTTP/1.1", "404 Not Found", ""),
            ("POST /live HTTP/1.1", "405 Method Not Allowed", "GET and HEAD are allowed\n"),
            ("EHLO there", "400 Bad Request", "expected GET PATH HTTP/1.1\n"),
        ];
        for (line, status, body) in cases {
            let request = format!("{line}\r\nhost: a\r\n\r\n");
            let response = answered(request.as_bytes()).expect(line);
            let (head, rest) = response.split_once("\r\n\r\n").expect("a head");
            assert!(head.starts_with(&format!("HTTP/1.1 {status}\r\n")), "{line}: {head}");
            assert_eq!(rest, body, "{line}");
        }
        let head = answered(b"HEAD /live HTTP/1.1\r\n\r\n").expect("it is whole");
        assert!(head.contains("content-length: 9\r\n"), "{head}");
    }

    #[test]
    fn a_head_is_waited_for_until_it_is_too_long() {
        assert_eq!(answered(b"GET /live HTTP/1.1\r\n"), None);
        let long = answered(&[b'a'; MAX_HEAD_BYTES + 1]).expect("it is refused");
        assert!(long.starts_with("HTTP/1.1 431 "), "{long}");
        let strange = answered(b"\xff\xff\r\n\r\n").expect("it is refused");
        assert!(strange.starts_with("HTTP/1.1 400 "), "{strange}");
    }
}
