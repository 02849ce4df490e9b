//! A TCP proxy that stands for a network. It delays bytes, holds them back, or loses them, and connections stay open meanwhile.
//!
//! The proxy has its own threads, so it also works while a test blocks its runtime, and its delay is more exact than tokio's timer.

use std::collections::HashMap;
use std::io::{self, Read as _, Write as _};
use std::net::{Ipv4Addr, Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, OnceLock, mpsc};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

/// The most reads that are under way in each direction of a connection with a delay.
const CHUNKS_MAX: usize = 1_024;
const CHUNK_LEN_MAX: usize = 64 << 10;

/// A proxy for a local port. Its connections are closed when it is dropped.
pub struct Proxy {
    address: SocketAddr,
    network: Arc<Network>,
    accepts: Option<JoinHandle<()>>,
}

#[derive(Default)]
struct Network {
    /// The delay in each direction.
    delay: Duration,
    bytes: AtomicU64,
    state: Mutex<State>,
    changed: Condvar,
}

#[derive(Default)]
struct State {
    traffic: Traffic,
    connections: HashMap<u64, Arc<Connection>>,
}

#[derive(Default)]
enum Traffic {
    #[default]
    Passes,
    /// The bytes wait on each connection whose client began with a message that contains this text.
    Held(String),
    Lost,
    /// The proxy has been dropped.
    Closed,
}

struct Connection {
    client: TcpStream,
    server: OnceLock<TcpStream>,
    /// The first message of the client.
    greeting: OnceLock<String>,
    is_closed: AtomicBool,
}

/// The bytes of one read. No bytes mean that the sender has closed the connection.
struct Chunk {
    due: Instant,
    bytes: Vec<u8>,
}

impl Proxy {
    /// Starts a proxy for `port`.
    pub fn to(port: u16) -> Self {
        Self::with_delay(port, Duration::ZERO)
    }

    /// Starts a proxy that delays the bytes of each direction.
    pub fn with_delay(port: u16, delay: Duration) -> Self {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
        let address = listener.local_addr().unwrap();
        let network = Arc::new(Network {
            delay,
            ..Network::default()
        });

        let shared = network.clone();
        Self {
            address,
            network,
            accepts: Some(thread::spawn(move || shared.accept(&listener, port))),
        }
    }

    /// The address for clients.
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// The port for clients.
    pub fn port(&self) -> u16 {
        self.address.port()
    }

    /// The bytes that the proxy has received in both directions.
    pub fn bytes(&self) -> u64 {
        self.network.bytes.load(Ordering::Relaxed)
    }

    /// Holds back all bytes. The proxy accepts new connections, but does not connect to the server.
    pub fn cut(&self) {
        self.cut_clients("");
    }

    /// Holds back the bytes from and to the clients whose first message contains `text`.
    pub fn cut_clients(&self, text: &str) {
        self.network.set(Traffic::Held(text.to_owned()));
    }

    /// Discards all bytes. A TCP stream cannot have a gap, so a direction that has lost bytes stays silent after [`Proxy::heal`].
    pub fn lose_traffic(&self) {
        self.network.set(Traffic::Lost);
    }

    /// Resumes traffic, starting with the bytes that were held back.
    pub fn heal(&self) {
        self.network.set(Traffic::Passes);
    }

    /// Closes all connections. New connections are accepted.
    pub fn reset(&self) {
        let state = self.network.state();
        state
            .connections
            .values()
            .for_each(|connection| connection.close());
        self.network.changed.notify_all();
    }

    /// Closes all connections with the bytes that were held back, and resumes traffic.
    pub fn reset_and_heal(&self) {
        self.reset();
        self.heal();
    }
}

impl Drop for Proxy {
    fn drop(&mut self) {
        self.network.set(Traffic::Closed);
        self.reset();

        // A connection wakes the thread that accepts.
        if TcpStream::connect(self.address).is_ok() {
            drop(self.accepts.take().map(JoinHandle::join));
        }
    }
}

impl Network {
    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap()
    }

    fn set(&self, traffic: Traffic) {
        self.state().traffic = traffic;
        self.changed.notify_all();
    }

    /// Accepts connections until the proxy is dropped. The threads of a connection end when it is closed.
    fn accept(self: Arc<Self>, listener: &TcpListener, port: u16) {
        for (id, client) in (0..).zip(listener.incoming().map_while(Result::ok)) {
            let connection = Arc::new(Connection {
                client,
                server: OnceLock::new(),
                greeting: OnceLock::new(),
                is_closed: AtomicBool::new(false),
            });

            let mut state = self.state();
            if matches!(state.traffic, Traffic::Closed) {
                return;
            }
            state.connections.insert(id, connection.clone());

            let network = self.clone();
            thread::spawn(move || {
                // If the server is down, the client sees its connection close.
                drop(network.carry(&connection, port));
                network.state().connections.remove(&id);
            });
        }
    }

    /// Carries the bytes of one connection until either side closes it.
    fn carry(&self, connection: &Connection, port: u16) -> io::Result<()> {
        drop(self.wait_while_held(connection));
        if connection.is_closed() {
            return Ok(());
        }

        let client = &connection.client;
        let server = TcpStream::connect((Ipv4Addr::LOCALHOST, port))?;
        let server = connection.server.get_or_init(|| server);
        client.set_nodelay(true)?;
        server.set_nodelay(true)?;

        // Without a delay, a cut must soon block the sender.
        let chunks_max = if self.delay.is_zero() { 0 } else { CHUNKS_MAX };
        thread::scope(|scope| {
            for (from, to, greeting) in [
                (client, server, Some(&connection.greeting)),
                (server, client, None),
            ] {
                let (sender, chunks) = mpsc::sync_channel(chunks_max);
                scope.spawn(move || self.receive(from, greeting, &sender));
                scope.spawn(move || self.deliver(connection, chunks, to));
            }
        });
        Ok(())
    }

    fn receive(
        &self,
        mut from: &TcpStream,
        greeting: Option<&OnceLock<String>>,
        chunks: &mpsc::SyncSender<Chunk>,
    ) {
        let mut buffer = vec![0; CHUNK_LEN_MAX];
        loop {
            let len = from.read(&mut buffer).unwrap_or_default();
            self.bytes.fetch_add(len as u64, Ordering::Relaxed);
            if let Some(greeting) = greeting {
                greeting.get_or_init(|| String::from_utf8_lossy(&buffer[..len]).into_owned());
            }

            let chunk = Chunk {
                due: Instant::now() + self.delay,
                bytes: buffer[..len].to_vec(),
            };
            if chunks.send(chunk).is_err() || len == 0 {
                return;
            }
        }
    }

    fn deliver(&self, connection: &Connection, chunks: mpsc::Receiver<Chunk>, mut to: &TcpStream) {
        let mut has_gap = false;
        for Chunk { due, bytes } in chunks {
            thread::sleep(due.saturating_duration_since(Instant::now()));
            has_gap |= matches!(self.wait_while_held(connection).traffic, Traffic::Lost);

            if bytes.is_empty() || connection.is_closed() || (!has_gap && to.write_all(&bytes).is_err()) {
                break;
            }
        }

        // This ends the other direction too.
        connection.close();
    }

    fn wait_while_held(&self, connection: &Connection) -> MutexGuard<'_, State> {
        let greeting = connection.greeting.get().map_or("", String::as_str);
        let is_held = |state: &mut State| {
            matches!(&state.traffic, Traffic::Held(text) if greeting.contains(text))
                && !connection.is_closed()
        };
        self.changed.wait_while(self.state(), is_held).unwrap()
    }
}

impl Connection {
    fn close(&self) {
        self.is_closed.store(true, Ordering::Relaxed);
        for stream in [Some(&self.client), self.server.get()].into_iter().flatten() {
            drop(stream.shutdown(Shutdown::Both));
        }
    }

    fn is_closed(&self) -> bool {
        self.is_closed.load(Ordering::Relaxed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cut_line_holds_bytes_back_until_it_is_restored() {
        let server = TcpListener::bind("127.0.0.1:0").unwrap();
        let line = Proxy::to(server.local_addr().unwrap().port());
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
        line.heal();
        served.set_read_timeout(None).unwrap();
        served.read_exact(&mut byte).unwrap();
        assert_eq!(byte, *b"2");

        drop(served);
        assert_eq!(client.read(&mut byte).unwrap(), 0);
    }

    #[test]
    fn a_line_counts_bytes_and_cuts_only_the_named_clients() {
        let server = TcpListener::bind("127.0.0.1:0").unwrap();
        let line = Proxy::with_delay(server.local_addr().unwrap().port(), Duration::from_millis(1));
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

    #[test]
    fn a_reset_and_a_drop_close_connections_although_they_are_cut() {
        let server = TcpListener::bind("127.0.0.1:0").unwrap();
        let proxy = Proxy::to(server.local_addr().unwrap().port());
        let connect = |proxy: &Proxy| {
            proxy.heal();
            let client = TcpStream::connect(proxy.address()).unwrap();
            let served = server.accept().unwrap().0;
            proxy.cut();
            [client, served]
        };

        let first = connect(&proxy);
        proxy.reset();
        let second = connect(&proxy);
        drop(proxy);

        for mut stream in first.into_iter().chain(second) {
            assert_eq!(stream.read(&mut [0]).unwrap(), 0);
        }
    }
}
