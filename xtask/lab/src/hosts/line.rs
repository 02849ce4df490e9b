//! A proxy that stands for a network. It can delay bytes, and it can be cut: connections then stay open, and nothing arrives.
//!
//! The threads that carry the bytes of a connection end with it. The thread that accepts connections ends with xtask.

use std::io::{self, Read as _, Write as _};
use std::net::{Ipv4Addr, Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Condvar, Mutex, OnceLock, PoisonError, mpsc};
use std::thread;
use std::time::{Duration, Instant};

/// The most reads that are under way in each direction of a connection.
const CHUNKS_MAX: usize = 1_024;

/// A proxy for one server.
pub(crate) struct Line {
    address: SocketAddr,
    shared: Arc<Shared>,
}

#[derive(Default)]
struct Shared {
    /// The delay in each direction.
    delay: Duration,
    bytes: AtomicU64,
    /// The connections whose client began with a message that contains this text are cut.
    cut: Mutex<Option<String>>,
    changed: Condvar,
}

impl Shared {
    fn set(&self, cut: Option<&str>) {
        *self.cut.lock().unwrap_or_else(PoisonError::into_inner) = cut.map(str::to_owned);
        self.changed.notify_all();
    }

    fn wait_until_open(&self, greeting: &str) {
        let cut = self.cut.lock().unwrap_or_else(PoisonError::into_inner);
        drop(self.changed.wait_while(cut, |cut| {
            cut.as_ref().is_some_and(|text| greeting.contains(text))
        }));
    }
}

impl Line {
    /// Starts a proxy for the server at this address.
    pub(crate) fn to(server: SocketAddr) -> io::Result<Self> {
        Self::with_delay(server, Duration::ZERO)
    }

    /// Starts a proxy that delays the bytes of each direction.
    pub(crate) fn with_delay(server: SocketAddr, delay: Duration) -> io::Result<Self> {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
        let address = listener.local_addr()?;
        let shared = Arc::new(Shared {
            delay,
            ..Shared::default()
        });
        let of_line = shared.clone();
        thread::spawn(move || {
            while let Ok((client, _)) = listener.accept() {
                let shared = of_line.clone();
                // If the server is down, the client sees its connection close.
                thread::spawn(move || connect(&client, server, &shared));
            }
        });
        Ok(Self { address, shared })
    }

    /// The address for clients.
    pub(crate) fn address(&self) -> SocketAddr {
        self.address
    }

    /// The bytes that the proxy has received in both directions.
    pub(crate) fn bytes(&self) -> u64 {
        self.shared.bytes.load(Ordering::Relaxed)
    }

    /// Holds back all bytes.
    pub(crate) fn cut(&self) {
        self.cut_clients("");
    }

    /// Holds back the bytes from and to the clients whose first message contains `text`.
    pub(crate) fn cut_clients(&self, text: &str) {
        self.shared.set(Some(text));
    }

    /// Resumes traffic, starting with the bytes that were held back.
    pub(crate) fn restore(&self) {
        self.shared.set(None);
    }
}

/// Carries the bytes of one connection until either side closes it.
fn connect(client: &TcpStream, server: SocketAddr, shared: &Shared) -> io::Result<()> {
    shared.wait_until_open("");
    let server = &TcpStream::connect(server)?;
    client.set_nodelay(true)?;
    server.set_nodelay(true)?;
    let greeting = &OnceLock::new();
    thread::scope(|scope| {
        for (mut from, mut to, is_client) in [(client, server, true), (server, client, false)] {
            let (sender, chunks) = mpsc::sync_channel(CHUNKS_MAX);
            scope.spawn(move || {
                let mut buffer = vec![0; 64 << 10];
                loop {
                    let len = from.read(&mut buffer).unwrap_or_default();
                    if is_client {
                        greeting.get_or_init(|| String::from_utf8_lossy(&buffer[..len]).into_owned());
                    }
                    shared.bytes.fetch_add(len as u64, Ordering::Relaxed);
                    if sender
                        .send((Instant::now() + shared.delay, buffer[..len].to_vec()))
                        .is_err()
                        || len == 0
                    {
                        break;
                    }
                }
            });
            scope.spawn(move || {
                for (due, chunk) in chunks {
                    thread::sleep(due.saturating_duration_since(Instant::now()));
                    shared.wait_until_open(greeting.get().map_or("", String::as_str));
                    if chunk.is_empty() || to.write_all(&chunk).is_err() {
                        break;
                    }
                }
                // This ends the other direction too.
                let _ = from.shutdown(Shutdown::Both);
                let _ = to.shutdown(Shutdown::Both);
            });
        }
    });
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cut_line_holds_bytes_back_until_it_is_restored() {
        let server = TcpListener::bind("127.0.0.1:0").unwrap();
        let line = Line::to(server.local_addr().unwrap()).unwrap();
        let mut client = TcpStream::connect(line.address()).unwrap();
        let mut served = server.accept().unwrap().0;
        let mut byte = [0];
        client.write_all(b"1").unwrap();
        served.read_exact(&mut byte).unwrap();
        assert_eq!(byte, *b"1");

        line.cut();
        client.write_all(b"2").unwrap();
        served.set_read_timeout(Some(Duration::from_millis(50))).unwrap();
        served.read_exact(&mut byte).unwrap_err();
        line.restore();
        served.set_read_timeout(None).unwrap();
        served.read_exact(&mut byte).unwrap();
        assert_eq!(byte, *b"2");

        drop(served);
        assert_eq!(client.read(&mut byte).unwrap(), 0);
    }

    #[test]
    fn a_line_counts_bytes_and_cuts_only_the_named_clients() {
        let server = TcpListener::bind("127.0.0.1:0").unwrap();
        let line = Line::with_delay(server.local_addr().unwrap(), Duration::from_millis(1)).unwrap();
        line.cut_clients("eu");
        let passes = |greeting: &[u8; 2]| {
            let mut client = TcpStream::connect(line.address()).unwrap();
            client.write_all(greeting).unwrap();
            let mut served = server.accept().unwrap().0;
            let patience = if greeting == b"eu" { 50 } else { 10_000 };
            served
                .set_read_timeout(Some(Duration::from_millis(patience)))
                .unwrap();
            served.read_exact(&mut [0; 2]).is_ok()
        };
        assert_eq!([passes(b"us"), passes(b"eu")], [true, false]);
        assert_eq!(line.bytes(), 4);
    }
}
