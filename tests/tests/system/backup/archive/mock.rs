//! An S3 server on loopback with the bucket `b`, and with the properties of some links and vendors.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::TcpListener;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::{Duration, Instant};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use percent_encoding::percent_decode_str;
use tokio_rustls::rustls::{ServerConfig, ServerConnection, StreamOwned};

const PIECE_BYTES: usize = 32 << 10;

/// The files, and the behaviour of the server.
#[derive(Default)]
pub(super) struct State {
    pub(super) files: BTreeMap<String, Vec<u8>>,
    /// Speed of each request and answer.
    pub(super) bytes_per_second: Option<u32>,
    /// Each answer stops after this many bytes.
    pub(super) stalls_after: Option<usize>,
    /// Whether a write must or must not have a checksum.
    pub(super) needs_checksum: Option<bool>,
    /// The status of a request that deletes several files; `None`: it is supported.
    pub(super) bulk_refusal: Option<u16>,
    /// The files that cannot be deleted.
    pub(super) locked: BTreeSet<String>,
    /// The files that cannot be read, with the status of the answer.
    pub(super) unreadable: BTreeMap<String, u16>,
    /// Number of the next writes that get the status 409 and have no effect.
    pub(super) conflicts: usize,
    /// Whether listings begin with the last name.
    pub(super) lists_backwards: bool,
    uploads: BTreeMap<String, BTreeMap<u32, Vec<u8>>>,
}

pub(super) struct Mock {
    pub(super) endpoint: String,
    state: Arc<Mutex<State>>,
}

struct Request {
    method: String,
    key: String,
    /// The parameters of the URL, and the headers in lower case.
    fields: BTreeMap<String, String>,
    body: Vec<u8>,
}

/// Status, further headers and body.
type Answer = (u16, String, Vec<u8>);

impl Mock {
    pub(super) fn start(tls: Option<ServerConfig>) -> io::Result<Mock> {
        let listener = TcpListener::bind("127.0.0.1:0")?;
        // The system would otherwise receive a whole upload at once.
        socket2::SockRef::from(&listener).set_recv_buffer_size(256 << 10)?;
        let scheme = if tls.is_some() { "https" } else { "http" };
        let mock = Mock {
            endpoint: format!("{scheme}://{}", listener.local_addr()?),
            state: Arc::default(),
        };
        let (state, tls) = (mock.state.clone(), tls.map(Arc::new));
        std::thread::spawn(move || {
            for socket in listener.incoming().flatten() {
                let (state, tls) = (state.clone(), tls.clone());
                std::thread::spawn(move || match tls.map(ServerConnection::new) {
                    Some(session) => serve(
                        StreamOwned::new(session.map_err(io::Error::other)?, socket),
                        &state,
                    ),
                    None => serve(socket, &state),
                });
            }
        });
        Ok(mock)
    }

    pub(super) fn state(&self) -> MutexGuard<'_, State> {
        lock(&self.state)
    }

    pub(super) fn names(&self, folder: &str) -> Vec<String> {
        let state = self.state();
        state
            .files
            .keys()
            .filter(|name| name.starts_with(folder))
            .cloned()
            .collect()
    }
}

fn lock(state: &Mutex<State>) -> MutexGuard<'_, State> {
    state.lock().expect("no thread of the mock has failed")
}

/// Waits until a link of this speed has carried these bytes.
fn pace(since: Instant, bytes: usize, speed: Option<u32>) {
    let due = speed.map(|speed| Duration::from_secs(bytes as u64) / speed);
    std::thread::sleep(due.unwrap_or_default().saturating_sub(since.elapsed()));
}

fn serve(socket: impl Read + Write, state: &Mutex<State>) -> io::Result<()> {
    let mut socket = BufReader::new(socket);
    loop {
        let mut request = read_head(&mut socket)?;
        let (speed, since) = (lock(state).bytes_per_second, Instant::now());
        for (number, piece) in request.body.chunks_mut(PIECE_BYTES).enumerate() {
            pace(since, number * PIECE_BYTES, speed);
            socket.read_exact(piece)?;
        }
        let (status, headers, body) = lock(state).answer(request);
        let head = format!(
            "HTTP/1.1 {status} -\r\nETag: \"1\"\r\nLast-Modified: Thu, 01 Jan 2026 00:00:00 GMT\r\n{headers}\
             Content-Length: {}\r\n\r\n",
            body.len()
        );
        let (mut answer, since) = ([head.into_bytes(), body].concat(), Instant::now());
        answer.truncate(lock(state).stalls_after.unwrap_or(usize::MAX));
        for (number, piece) in answer.chunks(PIECE_BYTES).enumerate() {
            pace(since, number * PIECE_BYTES, speed);
            socket.get_mut().write_all(piece)?;
        }
        socket.get_mut().flush()?;
    }
}

/// Returns a request whose body has only its length.
fn read_head(socket: &mut impl BufRead) -> io::Result<Request> {
    let lines = socket.lines().map_while(Result::ok);
    let lines = Vec::from_iter(lines.take_while(|line| !line.is_empty()));
    let mut words = lines.first().ok_or(io::ErrorKind::UnexpectedEof)?.split(' ');
    let (method, target) = words.next().zip(words.next()).ok_or(io::ErrorKind::InvalidData)?;
    let (path, query) = target.split_once('?').unwrap_or((target, ""));
    let parameters = query
        .split('&')
        .map(|pair| pair.split_once('=').unwrap_or((pair, "")));
    let fields = parameters.chain(lines.iter().filter_map(|line| line.split_once(": ")));
    let decoded = |text| percent_decode_str(text).decode_utf8_lossy().into_owned();
    let fields = BTreeMap::from_iter(fields.map(|(name, value)| (name.to_lowercase(), decoded(value))));
    let length = fields
        .get("content-length")
        .and_then(|length| length.parse().ok());
    Ok(Request {
        method: method.to_owned(),
        key: path.strip_prefix("/b/").unwrap_or_default().to_owned(),
        body: vec![0; length.unwrap_or(0)],
        fields,
    })
}

fn xml(status: u16, element: &str, content: &str) -> Answer {
    (
        status,
        String::new(),
        format!("<{element}>{content}</{element}>").into(),
    )
}

fn error(status: u16, message: &str) -> Answer {
    xml(status, "Error", &format!("<Message>{message}</Message>"))
}

impl State {
    fn answer(&mut self, request: Request) -> Answer {
        let has = |name| request.fields.contains_key(name);
        let key = request.key.clone();
        match &*request.method {
            "GET" if has("list-type") => self.list(&request),
            "GET" => self.read(&request),
            "PUT" => self.write(request),
            "POST" if has("delete") => self.delete_several(&request),
            "POST" if has("uploads") => xml(200, "InitiateMultipartUploadResult", "<UploadId>1</UploadId>"),
            "POST" => {
                let parts = self.uploads.remove(&key).unwrap_or_default();
                self.files
                    .insert(key, Vec::from_iter(parts.into_values()).concat());
                xml(200, "CompleteMultipartUploadResult", "<ETag>1</ETag>")
            }
            _ if self.locked.contains(&key) => error(403, "the file is locked"),
            _ => {
                self.files.remove(&key);
                (204, String::new(), Vec::new())
            }
        }
    }

    fn list(&self, request: &Request) -> Answer {
        let (prefix, after) = (&request.fields["prefix"], &request.fields["start-after"]);
        let files = self
            .files
            .iter()
            .filter(|(key, _)| key.starts_with(prefix) && *key > after);
        let entries = files.map(|(key, file)| {
            let time = "<LastModified>2026-01-01T00:00:00Z</LastModified>";
            format!(
                "<Contents><Key>{key}</Key><Size>{}</Size>{time}</Contents>",
                file.len()
            )
        });
        let entries = match self.lists_backwards {
            true => String::from_iter(entries.rev()),
            false => String::from_iter(entries),
        };
        xml(200, "ListBucketResult", &entries)
    }

    fn read(&self, request: &Request) -> Answer {
        let Some(file) = self.files.get(&request.key) else {
            return error(404, "no such key");
        };
        if let Some(status) = self.unreadable.get(&request.key) {
            return error(*status, "InvalidObjectState");
        }
        let range = request.fields["range"].split(['=', '-']);
        let range = Vec::from_iter(range.filter_map(|number| number.parse::<usize>().ok()));
        let (first, last) = (range[0], range[1].min(file.len() - 1));
        let header = format!("Content-Range: bytes {first}-{last}/{}\r\n", file.len());
        (206, header, file[first..=last].to_vec())
    }

    fn write(
        &mut self,
        Request {
            key, fields, body, ..
        }: Request,
    ) -> Answer {
        let digest = || STANDARD.encode(aws_lc_rs::digest::digest(&aws_lc_rs::digest::SHA256, &body));
        match (self.needs_checksum, fields.get("x-amz-checksum-sha256")) {
            (Some(true), sent) if sent != Some(&digest()) => {
                return error(400, "Object Lock needs a checksum");
            }
            (Some(false), Some(_)) => return error(501, "checksums are not implemented"),
            _ => {}
        }
        if self.conflicts > 0 {
            self.conflicts -= 1;
            return error(409, "a conflicting operation is in progress");
        }
        match fields.get("partnumber").and_then(|number| number.parse().ok()) {
            Some(number) => self.uploads.entry(key).or_default().insert(number, body),
            None if self.files.contains_key(&key) => return error(412, "the key exists"),
            None => self.files.insert(key, body),
        };
        (200, String::new(), Vec::new())
    }

    fn delete_several(&mut self, request: &Request) -> Answer {
        if let Some(status) = self.bulk_refusal {
            return error(status, "unknown request");
        }
        let (text, mut results) = (String::from_utf8_lossy(&request.body), String::new());
        for (key, _) in text.split("<Key>").filter_map(|rest| rest.split_once("</Key>")) {
            if self.locked.contains(key) {
                results += &format!(
                    "<Error><Key>{key}</Key><Code>AccessDenied</Code><Message>locked</Message></Error>"
                );
            } else {
                self.files.remove(key);
                results += &format!("<Deleted><Key>{key}</Key></Deleted>");
            }
        }
        xml(200, "DeleteResult", &results)
    }
}
