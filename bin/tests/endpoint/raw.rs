//! A client that sends the messages that a test names, and shows each answer as a word.

use std::collections::BTreeMap;
use std::time::Duration;

use synapse_shard_relay::wire::{Field, Response, put, text};
use synapse_wal_testing::out_of_time;
use tokio::io::{AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpStream;

/// Ends a test that hangs.
const PATIENCE: Duration = Duration::from_secs(200);

pub(crate) struct Raw {
    socket: BufReader<TcpStream>,
    key: Vec<u8>,
    /// All fields of the last error.
    pub(crate) error: String,
    pub(crate) reported: BTreeMap<String, String>,
}

fn untagged(body: &[u8]) -> Vec<u8> {
    [&u32::try_from(body.len() + 4).unwrap().to_be_bytes(), body].concat()
}

/// The text in UTF-8, with a single byte for each `\xNN`.
fn bytes(text: &str) -> Vec<u8> {
    let mut parts = text.split("\\x");
    let mut bytes = Vec::from(parts.next().unwrap());
    for part in parts {
        bytes.push(u8::from_str_radix(&part[..2], 16).unwrap());
        bytes.extend(part[2..].bytes());
    }
    bytes
}

fn lossy(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}

impl Raw {
    pub(crate) async fn connect(port: u16, more: &[(&str, &str)]) -> Raw {
        Raw::try_connect(port, more).await.unwrap()
    }

    pub(crate) async fn try_connect(port: u16, more: &[(&str, &str)]) -> Result<Raw, String> {
        let mut socket = TcpStream::connect(("127.0.0.1", port))
            .await
            .map_err(|error| error.to_string())?;
        socket.set_nodelay(true).unwrap();
        let pairs: String = [("user", "app"), ("database", "app")]
            .iter()
            .chain(more)
            .map(|(name, value)| format!("{name}\0{value}\0"))
            .collect();
        socket
            .write_all(&untagged(&bytes(&format!("\0\x03\0\0{pairs}\0"))))
            .await
            .unwrap();
        let mut raw = Raw {
            socket: BufReader::new(socket),
            key: Vec::new(),
            error: String::new(),
            reported: BTreeMap::new(),
        };
        if raw.read("Z").await.ends_with("ZI") {
            Ok(raw)
        } else {
            Err(raw.error)
        }
    }

    /// `Q sql`, `Pname sql`, `Bname`, `Bname binary-parameter`, `Bname NULL`, `DSname`, `DP`, `E`, `Erows`, `CSname`, `d data`, `c`, `H` and `S`, with `|` between them.
    pub(crate) async fn send(&mut self, script: &str) {
        let mut out = Vec::new();
        for message in script.split('|') {
            let (name, rest) = message[1..].split_once(' ').unwrap_or((&message[1..], ""));
            let body = match &message[..1] {
                "Q" => format!("{rest}\0"),
                "P" => format!("{name}\0{rest}\0\0\0"),
                "B" if rest.is_empty() => format!("\0{name}\0\0\0\0\0\0\0"),
                "B" if rest == "NULL" => format!("\0{name}\0\0\0\0\x01\\xff\\xff\\xff\\xff\0\0"),
                // A value in quotes goes as text.
                "B" => {
                    let text = rest.strip_prefix('\'').and_then(|rest| rest.strip_suffix('\''));
                    let (format, value) = text.map_or(('\x01', rest), |text| ('\0', text));
                    let length = char::from(u8::try_from(bytes(value).len()).unwrap());
                    format!("\0{name}\0\0\x01\0{format}\0\x01\0\0\0{length}{value}\0\0")
                }
                "D" | "C" => format!("{name}\0"),
                "E" => format!("\0\0\0\0{}", char::from(name.parse::<u8>().unwrap_or(0))),
                _ => rest.to_owned(),
            };
            put(&mut out, message.as_bytes()[0], &[&bytes(&body)]);
        }
        self.send_bytes(&out).await;
    }

    pub(crate) async fn send_bytes(&mut self, bytes: &[u8]) {
        match self.socket.write_all(bytes).await {
            // The next read says so, and a transcript then shows the line at which it has happened.
            Err(error) if error.kind() == std::io::ErrorKind::BrokenPipe => {}
            written => written.unwrap(),
        }
    }

    /// Reads until these tags have come, in this order.
    pub(crate) async fn read(&mut self, until: &str) -> String {
        let (mut words, mut until) = (Vec::new(), until.as_bytes());
        while !until.is_empty() {
            let tag = tokio::time::timeout(PATIENCE, self.socket.read_u8()).await;
            let Ok(tag) = tag.unwrap_or_else(|_| out_of_time(format!("no answer after {words:?}"))) else {
                return words.join(" ") + " closed";
            };
            let mut body = vec![0; self.socket.read_u32().await.unwrap() as usize - 4];
            self.socket.read_exact(&mut body).await.unwrap();
            until = until.strip_prefix(&[tag]).unwrap_or(until);
            words.extend(self.word(tag, &body));
        }
        words.join(" ")
    }

    fn word(&mut self, tag: u8, body: &[u8]) -> Option<String> {
        let (message, (first, rest)) = (Response { tag: tag.into(), body }, text(body));
        match tag {
            b'S' => return self.reported.insert(lossy(first), lossy(text(rest).0)).and(None),
            b'K' => self.key = body.to_vec(),
            b'E' => self.error = lossy(body),
            _ => {}
        }
        Some(match tag {
            b'E' | b'N' => format!("{}{}", char::from(tag), lossy(message.field(Field::Code))),
            b'C' => lossy(first),
            b'Z' => format!("Z{}", lossy(body)),
            b'D' => {
                let (mut rest, mut values) = (&body[2..], Vec::new());
                while let Some((length, after)) = rest.split_first_chunk() {
                    let value;
                    (value, rest) = after.split_at(i32::from_be_bytes(*length).try_into().unwrap_or(0));
                    values.push(lossy(value));
                }
                format!("({})", values.join(","))
            }
            _ => char::from(tag).to_string(),
        })
    }

    /// Sends messages, and reads the answer to each `Sync` and `Query`.
    pub(crate) async fn run(&mut self, script: &str) -> String {
        self.send(script).await;
        self.read(
            &"Z".repeat(
                script
                    .split('|')
                    .filter(|message| message.starts_with(['S', 'Q', 'F']))
                    .count(),
            ),
        )
        .await
    }

    pub(crate) async fn query(&mut self, sql: &str) -> String {
        self.run(&format!("Q {sql}")).await
    }

    /// The first row of a query that has to succeed; empty without one.
    pub(crate) async fn value(&mut self, sql: &str) -> String {
        self.error.clear();
        let answer = self.query(sql).await;
        assert!(
            self.error.is_empty() && !answer.ends_with("closed"),
            "{sql}: {answer} {}",
            self.error
        );
        answer.split(['(', ')']).nth(1).unwrap_or_default().to_owned()
    }

    pub(crate) fn address(&self) -> String {
        self.socket.get_ref().local_addr().unwrap().to_string()
    }

    /// Sends a cancel request, and waits until its connection is closed.
    pub(crate) fn cancel(&self) -> impl Future<Output = ()> + use<> {
        self.cancel_at(self.socket.get_ref().peer_addr().unwrap().port())
    }

    pub(crate) fn cancel_at(&self, port: u16) -> impl Future<Output = ()> + use<> {
        let (address, request) = (
            ("127.0.0.1", port),
            untagged(&[&[4, 210, 22, 46], &self.key[..]].concat()),
        );
        async move {
            let mut socket = TcpStream::connect(address).await.unwrap();
            socket.write_all(&request).await.unwrap();
            assert_eq!(socket.read(&mut [0]).await.unwrap(), 0);
        }
    }
}
