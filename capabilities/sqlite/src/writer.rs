//! The writer: a thread that runs all statements but reads, one after the other.

use std::io;
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::Instant;

use rusqlite::Statement;
use tokio::sync::{mpsc, watch};
use weft_capabilities::sql::SqlError;
use weft_capabilities::sql::execution::Output;

use crate::connection::Connection;
use crate::job::{Call, Job, JobState, Queue, Task};
use crate::readers::PREPARED_MAX;
use crate::schema::Schema;
use crate::statement::{self, Failed};
use crate::{script, transaction};

/// The stack of the backend's threads: many times what the deepest statement within the limits needed.
pub(crate) const STACK_LEN: usize = 16 << 20;

pub(crate) struct Writer {
    queue: Queue,
    ended: watch::Receiver<()>,
    thread: Option<JoinHandle<()>>,
}

impl Writer {
    pub(crate) fn start(connection: Connection, schema: Arc<Schema>) -> io::Result<Self> {
        let (queue, jobs) = Queue::new();
        let (alive, ended) = watch::channel(());
        connection
            .sqlite
            .set_prepared_statement_cache_capacity(PREPARED_MAX);
        let thread = std::thread::Builder::new()
            .name("sqlite-writer".to_owned())
            .stack_size(STACK_LEN);
        let thread = thread.spawn(move || {
            serve(&connection, jobs, &schema);
            drop(connection);
            drop(alive);
        })?;
        Ok(Self {
            queue,
            ended,
            thread: Some(thread),
        })
    }

    pub(crate) fn queue(&self) -> &Queue {
        &self.queue
    }

    pub(crate) async fn close(&self) {
        self.queue.close();
        while self.ended.clone().changed().await.is_ok() {}
    }
}

impl Drop for Writer {
    /// Waits for accepted statements. A host calls `close` first, and then this returns at once.
    fn drop(&mut self) {
        self.queue.close();
        if let Some(thread) = self.thread.take() {
            drop(thread.join());
        }
    }
}

fn serve(connection: &Connection, mut jobs: mpsc::Receiver<Job>, schema: &Schema) {
    while let Some(job) = jobs.blocking_recv() {
        if !job.job_state.start() {
            continue;
        }
        match job.task {
            Task::Call(call, reply) => {
                let answer = if Instant::now() >= call.deadline {
                    Err(SqlError::DeadlineExceeded)
                } else {
                    connection.begin_caller();
                    run(
                        connection,
                        &call,
                        job.job_state,
                        |connection, statement, changes_schema| {
                            let mut run = || statement::run(connection, statement, &call);
                            if changes_schema { schema.change(run) } else { run() }
                        },
                    )
                };
                drop(reply.send(answer));
            }
            Task::Script(script, deadline, reply) => {
                drop(reply.send(script::run(connection, schema, &script, deadline, job.job_state)))
            }
            Task::Begin(deadline, reply) => {
                transaction::serve(connection, schema, deadline, reply, job.job_state)
            }
        }
    }
}

/// Prepares a statement and runs it with `step`, whose last argument is whether the statement changes the schema.
pub(crate) fn run(
    connection: &Connection,
    call: &Call,
    job_state: JobState,
    step: impl FnOnce(&Connection, &mut Statement<'_>, bool) -> Result<Output, Failed>,
) -> Result<Output, SqlError> {
    connection.take_changes_schema();
    if let Some(last_row) = &call.last_row {
        connection.set_last_row(last_row.get());
    }
    let (done, stop) = connection.run_stoppable(Some(call.deadline), Some(job_state), |connection| {
        let mut prepared = connection.sqlite.prepare_cached(&call.statement)?;
        let changes_schema = connection.take_changes_schema();
        let done = step(connection, &mut prepared, changes_schema);
        if changes_schema {
            // It won't run again soon, and only its first preparation shows what it changes.
            prepared.discard();
            connection.schema_changed();
        }
        done
    });
    if let (Ok(_), Some(last_row)) = (&done, &call.last_row) {
        last_row.set(connection.sqlite.last_insert_rowid());
    }
    done.map_err(|failed| failed.explain(stop))
}
