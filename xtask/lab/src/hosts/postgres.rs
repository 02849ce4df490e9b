//! A Postgres server for the benchmarks and failure tests that need one.

use std::io::{BufRead as _, BufReader};
use std::path::Path;
use std::process::{Child, Command, Stdio};

use anyhow::Context as _;

/// A running server, which stops on drop.
pub(crate) struct Postgres {
    program: Child,
    pub(crate) url: String,
}

impl Postgres {
    /// Starts the program `postgres-server`, which is beside the program `weft`.
    pub(crate) fn start(weft: &Path) -> anyhow::Result<Self> {
        let mut program = Command::new(weft.with_file_name("postgres-server"))
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .context("failed to start postgres-server")?;
        let mut lines = BufReader::new(program.stdout.take().context("no output")?).lines();
        let url = lines.next().context("Postgres did not start")??;
        Ok(Self { program, url })
    }

    /// The process whose descendants are the server.
    pub(crate) fn id(&self) -> u32 {
        self.program.id()
    }
}

impl Drop for Postgres {
    fn drop(&mut self) {
        // Waiting closes the program's input, which stops the server.
        let _ = self.program.wait();
    }
}
