//! The PostgreSQL target, with exactly-once delivery.
//!
//! The transaction that inserts into the user's [`table`] also records the [`progress`] of each partition, and leaves
//! out the messages that are recorded already. That holds if the [`connection`] loses the answer to COMMIT, if a node
//! wakes up after another has taken over, and after a restore, because each leader starts a new term. It needs no
//! unique index.

mod connection;
mod progress;
mod table;

use std::sync::Arc;
use std::time::Duration;

use futures::future::{try_join, try_join_all};
use rookery_egress::dial::TargetDialer;
use rookery_egress::failure::{Blame, SendFailure};
use rookery_egress::pool::ConnectionPool;
use rookery_egress::secrets::Secrets;
use rookery_engine::domain::queue::QueueId;
use tokio_postgres::Error;
use tokio_postgres::error::SqlState;
use tokio_postgres::types::Type;

use self::connection::{PostgresConnection, PostgresServer};
use self::progress::{NO_POSITION, ProgressTable, TermPositions, position_of};
use self::table::{TableLayout, UserTable, quoted};
use super::contract::{BatchEntry, OutputTarget, SendFuture, SendReceipts, TransactionalTarget};
use crate::definition::Definition;
use crate::definition::target::PostgresKeys;

/// A node that is paused or cut off within a transaction keeps its progress rows locked for this long.
const ABANDONED_AFTER: Duration = Duration::from_secs(5);

pub(super) struct PostgresTarget {
    server: PostgresServer,
    table: UserTable,
    progress: ProgressTable,
    /// The SQL that starts a transaction. Settings are transaction-local and statements unnamed, to support poolers.
    begin: String,
    pool: ConnectionPool<Writer>,
}

/// A connection that has checked both tables.
struct Writer {
    connection: PostgresConnection,
    layout: TableLayout,
    may_prune: bool,
}

/// The records of one message.
type MessageRows<'a> = &'a [BatchEntry<'a>];

impl Writer {
    async fn execute(&self, statements: &str) -> Result<(), Error> {
        self.connection.client.batch_execute(statements).await
    }

    /// Returns how many of the rows were not stored.
    async fn insert(&self, messages: &[MessageRows<'_>]) -> Result<usize, Error> {
        let rows = self.layout.rows(messages);
        let stored =
            self.connection.client.execute_typed(&self.layout.insert, &[(&rows, Type::TEXT)]).await?;
        Ok(messages.iter().map(|rows| rows.len()).sum::<usize>().saturating_sub(stored as usize))
    }
}

impl PostgresTarget {
    pub fn new(
        definition: &Definition,
        keys: &PostgresKeys,
        id: QueueId,
        secrets: &Secrets,
        dialer: TargetDialer,
    ) -> Self {
        let (schema, name) = match keys.table.split_once('.') {
            Some((schema, name)) => (quoted(schema) + ".", name),
            None => (String::new(), &*keys.table),
        };
        Self {
            server: PostgresServer::new(&keys.url, secrets, dialer),
            table: UserTable {
                name: format!("{schema}{}", quoted(name)),
                columns: definition.fields.keys().cloned().collect(),
                upsert: keys.upsert.clone(),
            },
            progress: ProgressTable { name: format!("{schema}rookery_progress"), queue_id: id.to_string() },
            begin: format!(
                "BEGIN ISOLATION LEVEL READ COMMITTED; SET LOCAL client_min_messages = error; \
                 SET LOCAL idle_in_transaction_session_timeout = {}; SET LOCAL statement_timeout = {}",
                ABANDONED_AFTER.as_millis(),
                definition.timeout.as_millis()
            ),
            pool: ConnectionPool::default(),
        }
    }

    /// Connects, checks the user's table and creates the progress table, in a transaction that ends with `end`.
    async fn prepare(&self, end: &str) -> Result<Writer, SendFailure> {
        let connection = self.server.connect().await?;
        let prepared = async {
            let client = &connection.client;
            client.batch_execute(&self.begin).await?;
            let layout = self.table.describe(client).await?;
            client.execute_typed(&layout.insert, &[(&"[]", Type::TEXT)]).await?;
            let may_prune = self.progress.create(client).await?;
            self.progress.raise(client, &TermPositions::new()).await?;
            client.batch_execute(end).await?;
            Ok((layout, may_prune))
        };
        let (layout, may_prune) = prepared.await.map_err(|error: Error| self.server.not_ready(&error))?;
        Ok(Writer { connection, layout, may_prune })
    }

    /// Starts a transaction, and locks and returns the recorded positions of the batch's partitions.
    async fn begin(&self, writer: &Writer, batch: &[BatchEntry<'_>]) -> Result<TermPositions, Error> {
        let mut terms = TermPositions::new();
        terms.extend(batch.iter().map(|entry| (position_of(entry).0, NO_POSITION)));
        let connection = &writer.connection;
        connection.expect_answer(&[]);
        let ((), known) =
            try_join(writer.execute(&self.begin), self.progress.raise(&connection.client, &terms)).await?;
        connection.expect_answer(batch);
        Ok(known)
    }

    /// Returns how many rows of each message were not stored.
    async fn insert_counting(
        &self,
        writer: &Writer,
        messages: &[MessageRows<'_>],
    ) -> Result<Vec<usize>, Error> {
        if !self.table.upsert.is_empty() {
            // A row that a later one of the same batch replaces counts as stored.
            return writer.insert(messages).await.map(|_replaced| Vec::new());
        }
        if messages.iter().all(|rows| rows.len() == 1) {
            // It is unknown which messages these were, but only their number is reported.
            return Ok(vec![1; writer.insert(messages).await?]);
        }
        let ((), ignored) = try_join(writer.execute("SAVEPOINT together"), writer.insert(messages)).await?;
        if ignored == 0 {
            return Ok(Vec::new());
        }
        writer.execute("ROLLBACK TO together").await?;
        let mut pipelined = Vec::new();
        for message in messages.chunks(1) {
            pipelined.push(writer.insert(message));
        }
        try_join_all(pipelined).await
    }

    async fn write(
        &self,
        writer: &Writer,
        batch: &[BatchEntry<'_>],
        receipts: &SendReceipts,
    ) -> Result<(), Error> {
        let client = &writer.connection.client;
        let known = self.begin(writer, batch).await?;
        let Sorted { new, starts, reached } = sort_out(batch, &known);
        let ignored = self.insert_counting(writer, &new).await?;
        writer.connection.expect_answer(&[]);
        for (key, position) in known {
            if position == NO_POSITION && writer.may_prune {
                self.progress.prune(client, key).await?;
            }
        }
        try_join(self.progress.raise(client, &reached), writer.execute("COMMIT")).await?;
        receipts.stored(0..batch.len());
        for (start, count) in starts.into_iter().zip(ignored) {
            receipts.ignored(start..start + count);
        }
        Ok(())
    }

    async fn try_rows(&self, writer: &Writer, batch: &[BatchEntry<'_>]) -> Result<(), Error> {
        self.begin(writer, batch).await?;
        writer.insert(&[batch]).await?;
        writer.execute("SET CONSTRAINTS ALL IMMEDIATE; ROLLBACK").await
    }

    /// Interprets the result of a transaction, and keeps the connection unless the database is at fault.
    async fn finish(&self, writer: Writer, result: Result<(), Error>) -> Result<(), SendFailure> {
        let result = result.map_err(|error| self.server.failure(&error));
        if let Err(failure) = &result {
            // If the INSERT fails without rows too, no row is to blame.
            let is_healthy = failure.blame != Blame::Target
                && writer.execute("ROLLBACK").await.is_ok()
                && (failure.blame == Blame::Content || self.try_rows(&writer, &[]).await.is_ok());
            if !is_healthy {
                return Err(SendFailure { blame: Blame::Target, ..failure.clone() });
            }
        }
        self.pool.put(writer);
        result
    }

    fn pooled(&self) -> Option<Writer> {
        self.pool.take(|writer| !writer.connection.client.is_closed())
    }
}

/// A batch, compared with the recorded positions.
#[derive(Default)]
struct Sorted<'a> {
    /// The messages that the table does not have, and the index of each one's first record in the batch.
    new: Vec<MessageRows<'a>>,
    starts: Vec<usize>,
    /// The positions after these messages.
    reached: TermPositions,
}

fn sort_out<'a>(batch: &'a [BatchEntry<'a>], known: &TermPositions) -> Sorted<'a> {
    let mut sorted = Sorted::default();
    let mut start = 0;
    for rows in batch.chunk_by(|one, next| std::ptr::eq(one.message, next.message)) {
        let (key, number) = position_of(&rows[0]);
        if known.get(&key).is_none_or(|position| number > *position) {
            sorted.new.push(rows);
            sorted.starts.push(start);
            sorted.reached.insert(key, number);
        }
        start += rows.len();
    }
    sorted
}

impl OutputTarget for PostgresTarget {
    fn send<'a>(&'a self, batch: &'a [BatchEntry<'a>], receipts: &'a Arc<SendReceipts>) -> SendFuture<'a> {
        Box::pin(async move {
            if let Some(writer) = self.pooled() {
                match self.write(&writer, batch, receipts).await {
                    // A firewall or a restart has closed a pooled connection. Trying again is harmless.
                    Err(error) if error.code().is_none_or(|code| *code == SqlState::ADMIN_SHUTDOWN) => {}
                    result => return self.finish(writer, result).await,
                }
            }
            let writer = self.prepare("COMMIT").await?;
            let result = self.write(&writer, batch, receipts).await;
            self.finish(writer, result).await
        })
    }

    fn test(&self) -> SendFuture<'_> {
        Box::pin(async move {
            let writer = self.prepare("ROLLBACK").await?;
            let forbidden = self.table.forbidden_sequence(&writer.connection.client).await;
            let Some(sequence) = forbidden.map_err(|error| self.server.not_ready(&error))? else {
                return Ok(());
            };
            let problem = format!("{} denies USAGE on a sequence of the table", self.server.address);
            Err(SendFailure::not_ready("table", problem).saying(sequence))
        })
    }

    fn close_idle(&self, idle: Duration) {
        self.pool.close_idle(idle);
    }

    fn transactional(&self) -> Option<&dyn TransactionalTarget> {
        Some(self)
    }
}

impl TransactionalTarget for PostgresTarget {
    fn dry_run<'a>(&'a self, batch: &'a [BatchEntry<'a>]) -> SendFuture<'a> {
        Box::pin(async move {
            let writer = match self.pooled() {
                Some(writer) => writer,
                None => self.prepare("COMMIT").await?,
            };
            let result = self.try_rows(&writer, batch).await;
            self.finish(writer, result).await
        })
    }
}
