//! A connection to a server that can be cut, as by a broken network: it stays open, and nothing arrives.
//!
//! Two threads carry the bytes of a connection and end with it. The thread that accepts connections ends with xtask.

use std::io::{self, Read as _, Write as _};
use std::net::{Ipv4Addr, Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::{Arc, Condvar, Mutex, PoisonError};
use std::thread;

/// A proxy for one server.
pub(super) struct Line {
    address: SocketAddr,
    gate: Arc<Gate>,
}

#[derive(Default)]
struct Gate {
    is_cut: Mutex<bool>,
    changed: Condvar,
}

impl Gate {
    fn set(&self, is_cut: bool) {
        *self.is_cut.lock().unwrap_or_else(PoisonError::into_inner) = is_cut;
        self.changed.notify_all();
    }

    fn wait_until_open(&self) {
        let is_cut = self.is_cut.lock().unwrap_or_else(PoisonError::into_inner);
        drop(self.changed.wait_while(is_cut, |is_cut| *is_cut));
    }
}

impl Line {
    /// Starts a proxy for the server at this address.
    pub(super) fn to(server: SocketAddr) -> io::Result<Self> {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
        let address = listener.local_addr()?;
        let gate = Arc::<Gate>::default();
        let of_line = gate.clone();
        thread::spawn(move || {
            while let Ok((client, _)) = listener.accept() {
                let gate = of_line.clone();
                // If the server is down, the client sees its connection close.
                thread::spawn(move || connect(&client, server, &gate));
            }
        });
        Ok(Self { address, gate })
    }

    /// The address for clients.
    pub(super) fn address(&self) -> SocketAddr {
        self.address
    }

    /// Holds back all bytes.
    pub(super) fn cut(&self) {
        self.gate.set(true);
    }

    /// Resumes traffic, starting with the bytes that were held back.
    pub(super) fn restore(&self) {
        self.gate.set(false);
    }
}

/// Carries the bytes of one connection until either side closes it.
fn connect(client: &TcpStream, server: SocketAddr, gate: &Gate) -> io::Result<()> {
    gate.wait_until_open();
    let server = TcpStream::connect(server)?;
    client.set_nodelay(true)?;
    server.set_nodelay(true)?;
    thread::scope(|scope| {
        scope.spawn(|| pass(client, &server, gate));
        pass(&server, client, gate);
    });
    Ok(())
}

fn pass(mut from: &TcpStream, mut to: &TcpStream, gate: &Gate) {
    let mut buffer = vec![0; 64 << 10];
    while let Ok(len) = from.read(&mut buffer) {
        gate.wait_until_open();
        if len == 0 || to.write_all(&buffer[..len]).is_err() {
            break;
        }
    }
    // Ends the other direction too.
    let _ = from.shutdown(Shutdown::Both);
    let _ = to.shutdown(Shutdown::Both);
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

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
}
