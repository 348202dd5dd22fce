//! Sends the records of an archive to a syslog server: RFC 5424 over TCP, framed by their length (RFC 6587), so that a record with line
//! breaks stays one message.
//!
//! Syslog has no acknowledgements. So each batch has a connection of its own, and counts as sent when the server closes it after the end.

use pgstead_types::WallTime;
use serde::{Deserialize, Serialize};
use std::fs::File;
use std::io::{self, BufRead, BufReader, Read, Seek, SeekFrom, Write};
use std::net::{Shutdown, TcpStream, ToSocketAddrs};
use std::path::{Path, PathBuf};
use std::time::Duration;

/// The extensions of the files.
pub const FORMATS: [&str; 2] = ["json", "csv"];
/// A longer record is sent as several messages. With a batch, it bounds the memory of a sender.
const RECORD_BYTES_MAX: usize = 8 << 20;
const BATCH_BYTES: usize = 1 << 20;
/// A sender then returns, and learns of a changed spec.
const BATCHES_MAX: usize = 32;
const TIME_MAX: Duration = Duration::from_secs(10);
/// The facility `local0`, as in Postgres' own syslog output, with the severity `info`.
const PRIORITY: u8 = 16 * 8 + 6;

/// The first byte that the server does not have.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Cursor {
    pub file: u64,
    pub offset: u64,
    /// Only within a CSV record that is sent in parts.
    in_quotes: bool,
}

impl Cursor {
    pub fn is_at_end(&self, directory: &Path, newest: u64) -> bool {
        let length = |format: &&str| std::fs::symlink_metadata(file_path(directory, newest, format)).ok();
        self.file >= newest && FORMATS.iter().find_map(length).is_none_or(|found| found.len() <= self.offset)
    }
}

pub fn file_path(directory: &Path, number: u64, format: &str) -> PathBuf {
    directory.join(format!("{number:08}.{format}"))
}

/// `origin` is the header's host, program and process. `sent` advances with each batch, also if a later one fails.
pub fn send_backlog(directory: &Path, newest: u64, server: &str, origin: &str, sent: &mut Cursor) -> io::Result<()> {
    for _ in 0..BATCHES_MAX {
        let header = format!("<{PRIORITY}>1 {} {origin} - - ", WallTime::now());
        let (batch, next) = read_batch(directory, newest, *sent, &header)?;
        if !batch.is_empty() {
            deliver(server, &batch)?;
        }
        *sent = next;
        if batch.len() < BATCH_BYTES {
            break;
        }
    }
    Ok(())
}

fn deliver(server: &str, batch: &[u8]) -> io::Result<()> {
    let mut connected = Err(io::Error::other("its name has no address"));
    for address in server.to_socket_addrs()? {
        connected = connected.or_else(|_| TcpStream::connect_timeout(&address, TIME_MAX));
    }
    let mut stream = connected?;
    stream.set_write_timeout(Some(TIME_MAX))?;
    stream.set_read_timeout(Some(TIME_MAX))?;
    let answer =
        stream.write_all(batch).and_then(|()| stream.shutdown(Shutdown::Write)).and_then(|()| stream.read(&mut [0]));
    match answer {
        // A server that has closed before the batch arrived answers it with a reset.
        Ok(0) => stream.take_error()?.map_or(Ok(()), Err),
        Ok(_) => Err(io::Error::other("it answers, so it is no plain syslog server")),
        Err(error) if error.kind() == io::ErrorKind::WouldBlock => Err(io::Error::other("it takes no lines")),
        Err(error) => Err(error),
    }
}

/// The next messages, and the cursor after them. Deleted files are passed over.
fn read_batch(directory: &Path, newest: u64, mut at: Cursor, header: &str) -> io::Result<(Vec<u8>, Cursor)> {
    let mut batch = Vec::new();
    loop {
        for format in FORMATS {
            match pgstead_nofollow::open(file_path(directory, at.file, format)) {
                Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                opened => read_file(
                    opened?,
                    Form { is_csv: format == "csv", is_closed: at.file < newest },
                    &mut at,
                    header,
                    &mut batch,
                )?,
            }
        }
        if batch.len() >= BATCH_BYTES || at.file >= newest {
            return Ok((batch, at));
        }
        at = Cursor { file: at.file + 1, ..Cursor::default() };
    }
}

struct Form {
    is_csv: bool,
    /// No more is written to the file, so an incomplete last record is sent as it is.
    is_closed: bool,
}

fn read_file(mut file: File, form: Form, at: &mut Cursor, header: &str, batch: &mut Vec<u8>) -> io::Result<()> {
    file.seek(SeekFrom::Start(at.offset))?;
    let mut reader = BufReader::new(file);
    while batch.len() < BATCH_BYTES {
        let (mut record, mut in_quotes) = (Vec::new(), at.in_quotes);
        let is_whole = loop {
            let start = record.len();
            if reader.by_ref().take((RECORD_BYTES_MAX - start) as u64).read_until(b'\n', &mut record)? == 0 {
                break false;
            }
            // JSON escapes its line breaks. CSV has them within quotes, and doubles a quote.
            in_quotes ^= form.is_csv && record[start..].iter().fold(false, |is_odd, byte| is_odd ^ (*byte == b'"'));
            if !in_quotes && record.ends_with(b"\n") {
                break true;
            }
        };
        if record.is_empty() || !(is_whole || form.is_closed || record.len() == RECORD_BYTES_MAX) {
            break;
        }
        let text = &record[..record.len() - usize::from(is_whole)];
        write!(batch, "{} {header}", header.len() + text.len())?;
        batch.extend_from_slice(text);
        (at.offset, at.in_quotes) = (at.offset + record.len() as u64, in_quotes);
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::net::TcpListener;

    fn messages(mut bytes: &[u8]) -> Vec<String> {
        let mut all = Vec::new();
        while let Some(space) = bytes.iter().position(|byte| *byte == b' ') {
            let end = space + 1 + std::str::from_utf8(&bytes[..space]).unwrap().parse::<usize>().unwrap();
            all.push(String::from_utf8(bytes[space + 1..end].to_vec()).unwrap());
            bytes = &bytes[end..];
        }
        all
    }

    #[test]
    fn records_stay_whole_across_files_formats_and_half_written_ends() {
        let directory = tempfile::tempdir().unwrap();
        let write =
            |number, format, text: &str| std::fs::write(file_path(directory.path(), number, format), text).unwrap();
        let mut at = Cursor::default();
        let mut next = || {
            let (batch, after) = read_batch(directory.path(), 4, at, "").unwrap();
            at = after;
            messages(&batch)
        };
        write(2, "json", "{\"a\":\"\\\"\"}\n{\"cut");
        write(4, "csv", "1,\"a\n\"\"b\"\"\n\",x\n2,\"half\n");
        assert_eq!(next(), ["{\"a\":\"\\\"\"}", "{\"cut", "1,\"a\n\"\"b\"\"\n\",x"]);
        assert!(next().is_empty());
        let long = format!("2,\"half\n{}\n\"", "x".repeat(RECORD_BYTES_MAX));
        write(4, "csv", &format!("1,\"a\n\"\"b\"\"\n\",x\n{long}\n3\n"));
        let (first, rest) = (next(), next());
        assert!(first.concat() + &rest[0] == long && rest[1..] == ["3"]);
    }

    #[test]
    fn a_batch_counts_only_when_the_server_has_read_it() {
        let directory = tempfile::tempdir().unwrap();
        std::fs::write(file_path(directory.path(), 1, "json"), "{}\n").unwrap();
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let server = std::thread::spawn(move || {
            // The first connection ends with unread lines.
            listener.accept().unwrap().0.peek(&mut [0]).unwrap();
            let mut bytes = Vec::new();
            listener.accept().unwrap().0.read_to_end(&mut bytes).unwrap();
            messages(&bytes)
        });
        let mut sent = Cursor::default();
        assert!(send_backlog(directory.path(), 1, &address, "n1 postgres app-1", &mut sent).is_err());
        assert!(!sent.is_at_end(directory.path(), 1));
        send_backlog(directory.path(), 1, &address, "n1 postgres app-1", &mut sent).unwrap();
        assert!(sent.is_at_end(directory.path(), 1));
        let got = server.join().unwrap();
        assert!(
            got.len() == 1 && got[0].starts_with("<134>1 ") && got[0].ends_with(" n1 postgres app-1 - - {}"),
            "{got:?}"
        );
    }
}
