//! A payment API whose answers the drill chooses. It serves until the process ends.

use std::io::{self, BufRead as _, BufReader, Write as _};
use std::net::{Ipv4Addr, TcpListener, TcpStream};
use std::sync::{Arc, Mutex, PoisonError};
use std::thread;
use std::time::Duration;

#[derive(Clone, Copy)]
pub(super) struct Answer {
    status: u16,
    delay: Duration,
}

impl Answer {
    pub(super) const PAID: Self = Self::with_status(201);

    pub(super) const fn with_status(status: u16) -> Self {
        Self {
            status,
            delay: Duration::ZERO,
        }
    }

    pub(super) const fn paid_after(delay: Duration) -> Self {
        Self { delay, ..Self::PAID }
    }
}

pub(super) struct Payments {
    port: u16,
    answer: Arc<Mutex<Answer>>,
}

impl Payments {
    pub(super) fn start() -> io::Result<Self> {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
        let payments = Self {
            port: listener.local_addr()?.port(),
            answer: Arc::new(Mutex::new(Answer::PAID)),
        };

        let answer = payments.answer.clone();
        thread::spawn(move || {
            for connection in listener.incoming().flatten() {
                let answer = *answer.lock().unwrap_or_else(PoisonError::into_inner);
                thread::spawn(move || serve(&connection, answer));
            }
        });
        Ok(payments)
    }

    pub(super) fn port(&self) -> u16 {
        self.port
    }

    pub(super) fn set(&self, answer: Answer) {
        *self.answer.lock().unwrap_or_else(PoisonError::into_inner) = answer;
    }
}

fn serve(mut connection: &TcpStream, Answer { status, delay }: Answer) -> io::Result<()> {
    connection.set_read_timeout(Some(Duration::from_secs(10)))?;
    let mut request = BufReader::new(connection);
    // The body is a JSON object without a nested one.
    request.skip_until(b'}')?;

    thread::sleep(delay);
    let response = format!("HTTP/1.1 {status} \r\ncontent-length: 0\r\nconnection: close\r\n\r\n");
    connection.write_all(response.as_bytes())?;

    // Closing with unread bytes would reset the connection.
    io::copy(&mut request, &mut io::sink()).map(drop)
}
