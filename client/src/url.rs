//! Endpoints that are URLs of the HTTP port. A connection to one begins with an HTTP upgrade, and continues in the
//! native protocol.

use std::io;

use bytes::BytesMut;
use raftkv_protocol::Address;
use raftkv_tls::{HttpAnswer, Stream};

/// Maximum size of the server's answer to the upgrade, in bytes.
const MAX_ANSWER_BYTES: usize = 16 << 10;

/// An address of the form `http[s]://HOST[:PORT][/PATH]`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Url<'a> {
    pub(crate) has_tls: bool,
    /// Host, and the port if the URL has one.
    pub(crate) authority: &'a str,
    /// Path below which a proxy serves the API, without a slash at its end.
    path: &'a str,
}

impl<'a> Url<'a> {
    /// Returns `None` if the text is not such a URL.
    pub(crate) fn parse(text: &'a str) -> Option<Url<'a>> {
        let (scheme, rest) = text.split_once("://")?;
        let has_tls = scheme.eq_ignore_ascii_case("https");
        let (authority, path) = rest.split_at(rest.find('/').unwrap_or(rest.len()));
        let url = Url {
            has_tls,
            authority,
            path: path.trim_end_matches('/'),
        };
        let is_valid = (has_tls || scheme.eq_ignore_ascii_case("http"))
            && rest
                .bytes()
                .all(|byte| byte.is_ascii_graphic() && !b"@?#".contains(&byte))
            && is_host_and_port(&url.host_and_port());
        is_valid.then_some(url)
    }

    fn host_and_port(&self) -> String {
        let has_port = self.authority.contains(':') && !self.authority.ends_with(']');
        match (has_port, self.has_tls) {
            (true, _) => self.authority.to_owned(),
            (false, true) => format!("{}:443", self.authority),
            (false, false) => format!("{}:80", self.authority),
        }
    }

    /// Explains why this URL cannot be used by a client with the opposite setting of TLS.
    pub(crate) fn tls_mismatch(&self) -> &'static str {
        match self.has_tls {
            true => {
                "needs the authorities that signed the server's certificate: give them with --tls-ca FILE"
            }
            false => "has no TLS, but TLS is configured: use https://, or remove --tls-ca and its variable",
        }
    }

    /// Switches a new connection to the native protocol.
    pub(crate) async fn upgrade(&self, stream: &Stream) -> io::Result<()> {
        let Url { authority, path, .. } = self;
        let request = format!(
            "GET {path}/v1/native HTTP/1.1\r\nHost: {authority}\r\nConnection: Upgrade\r\nUpgrade: raftkv\r\n\r\n"
        );
        stream.write_all(request.as_bytes()).await?;
        let mut received = BytesMut::new();
        loop {
            received.reserve(1024);
            let has_ended = stream.read(&mut received).await? == 0 || received.len() > MAX_ANSWER_BYTES;
            // After an upgrade the server waits for the client, so no frame follows the answer.
            if let Some(outcome) = judge(&received, has_ended) {
                return outcome.map_err(io::Error::other);
            }
        }
    }
}

/// Returns the outcome of an upgrade; `None`: more of the answer is needed.
fn judge(received: &[u8], has_ended: bool) -> Option<Result<(), String>> {
    let HttpAnswer { status, reason, body } = match HttpAnswer::parse(received) {
        Ok(Some(answer)) => answer,
        Ok(None) if !has_ended => return None,
        Ok(None) | Err(_) => {
            return Some(Err(
                "it did not answer in HTTP; check the scheme and the port".to_owned()
            ));
        }
    };
    let body = String::from_utf8_lossy(body);
    let sentence = body
        .strip_prefix("{\"error\":\"")
        .and_then(|rest| rest.split_once("\",\"code\""));
    Some(match (status, sentence) {
        (101, _) => Ok(()),
        (400 | 403 | 503, Some((sentence, _))) => Err(sentence.to_owned()),
        (500.., _) => Err(format!("it answered {status} {reason}")),
        _ => Err(format!(
            "it answered {status} {reason} to the upgrade to raftkv's protocol: it is not a current raftkv, or a \
             proxy removes the header field Upgrade; use HOST:PORT of the server's --listen instead"
        )),
    })
}

pub(crate) fn is_host_and_port(text: &str) -> bool {
    let is_host = |host: &str| !host.is_empty() && !host.contains(['/', ' ']);
    text.rsplit_once(':')
        .is_some_and(|(host, port)| is_host(host) && port.parse::<u16>().is_ok_and(|port| port != 0))
}

/// Returns the `host:port` to dial for an endpoint of either form.
pub(crate) fn host_and_port(address: &Address) -> String {
    Url::parse(&address.0).map_or_else(|| address.to_string(), |url| url.host_and_port())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_url_has_a_default_port_and_may_have_a_path() {
        for (text, dialled, path) in [
            ("http://db:8080", "db:8080", ""),
            ("HTTP://db/", "db:80", ""),
            ("https://db/kv/", "db:443", "/kv"),
            ("https://[::1]", "[::1]:443", ""),
            ("http://[::1]:2379", "[::1]:2379", ""),
        ] {
            assert_eq!(host_and_port(&text.into()), dialled);
            assert_eq!(Url::parse(text).map(|url| url.path), Some(path));
        }
        for wrong in [
            "db:1",
            "unix://db",
            "http://",
            "http://db:0",
            "http://a@db",
            "http://db/?a",
            "http://db/\r\n",
        ] {
            assert_eq!(Url::parse(wrong), None, "{wrong}");
        }
    }

    #[test]
    fn a_refused_upgrade_names_its_cause() {
        let refusal = |answer: &str| judge(answer.as_bytes(), true).unwrap().unwrap_err();
        assert_eq!(judge(b"HTTP/1.1 101 Switching Protocols\r\n", false), None);
        assert_eq!(
            judge(b"HTTP/1.1 101 Switching Protocols\r\n\r\n", false),
            Some(Ok(()))
        );
        assert_eq!(
            refusal("HTTP/1.1 400 Bad\r\n\r\n{\"error\":\"use https://\",\"code\":\"x\"}"),
            "use https://"
        );
        assert_eq!(
            refusal("HTTP/1.1 403 Forbidden\r\n\r\n{\"error\":\"list the host\",\"code\":\"x\"}"),
            "list the host"
        );
        assert_eq!(
            refusal("HTTP/1.1 502 Bad Gateway\r\n\r\n<html>"),
            "it answered 502 Bad Gateway"
        );
        assert!(refusal("HTTP/1.1 404 Not Found\r\n\r\n").contains("not a current raftkv"));
        assert!(refusal("\x15\x03\x03").contains("did not answer in HTTP"));
    }
}
