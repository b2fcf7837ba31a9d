//! The table `rookery_progress`: for each partition and term, the number of the last message that was inserted.

use std::collections::BTreeMap;

use tokio_postgres::types::{ToSql, Type};
use tokio_postgres::{Client, Error};

use crate::targets::contract::BatchEntry;

/// Keeps two nodes from creating the table at the same time.
const CREATION_LOCK: i64 = 0x726f_6f6b_6572_7900;
/// Earlier terms that are kept for each partition. A restored disk snapshot may bring back messages of any of them.
const TERMS_KEPT: u32 = 1000;
/// The position of a term of which no message was inserted.
pub(super) const NO_POSITION: i64 = -1;

/// A partition and a term.
pub(super) type TermKey = (i32, i64);
pub(super) type TermPositions = BTreeMap<TermKey, i64>;

pub(super) fn position_of(entry: &BatchEntry<'_>) -> (TermKey, i64) {
    let place = entry.message.envelope.as_ref().map(|envelope| envelope.place).unwrap_or_default();
    ((entry.partition.into(), place.term.cast_signed()), place.number.cast_signed())
}

pub(super) struct ProgressTable {
    /// The quoted table name.
    pub name: String,
    pub queue_id: String,
}

impl ProgressTable {
    /// Creates the table unless it exists, so that a user who may not create tables can be given one. Returns whether
    /// the user may delete from it.
    pub async fn create(&self, client: &Client) -> Result<bool, Error> {
        let name = &self.name;
        let query = "SELECT has_table_privilege(to_regclass($1)::oid, 'DELETE')";
        if let Some(may_delete) = client.query_typed_one(query, &[(name, Type::TEXT)]).await?.try_get(0)? {
            return Ok(may_delete);
        }
        let statements = format!(
            r#"SELECT pg_advisory_xact_lock({CREATION_LOCK});
            CREATE TABLE IF NOT EXISTS {name}
                (queue_id text, part integer, term bigint, "position" bigint NOT NULL, PRIMARY KEY (queue_id, part, term))"#
        );
        client.batch_execute(&statements).await.map(|()| true)
    }

    /// Raises positions, and locks their rows until the transaction ends. Returns the resulting positions.
    pub async fn raise(&self, client: &Client, positions: &TermPositions) -> Result<TermPositions, Error> {
        let statement = format!(
            r#"INSERT INTO {} AS known (queue_id, part, term, "position") SELECT $1, * FROM unnest($2, $3, $4)
            ON CONFLICT (queue_id, part, term) DO UPDATE SET "position" = greatest(known."position", excluded."position")
            RETURNING part, term, "position""#,
            self.name
        );
        // Rows are locked in key order, so that two transactions cannot deadlock.
        let (parts, terms): (Vec<i32>, Vec<i64>) = positions.keys().copied().unzip();
        let numbers: Vec<i64> = positions.values().copied().collect();
        let values: [(&(dyn ToSql + Sync), Type); 4] = [
            (&self.queue_id, Type::TEXT),
            (&parts, Type::INT4_ARRAY),
            (&terms, Type::INT8_ARRAY),
            (&numbers, Type::INT8_ARRAY),
        ];
        let rows = client.query_typed(&statement, &values).await?;
        rows.iter().map(|row| Ok(((row.try_get(0)?, row.try_get(1)?), row.try_get(2)?))).collect()
    }

    /// Deletes the oldest rows of a partition that has started a new term.
    pub async fn prune(&self, client: &Client, (part, term): TermKey) -> Result<(), Error> {
        let rows = format!("FROM {} WHERE queue_id = $1 AND part = {part}", self.name);
        let statement = format!(
            "DELETE {rows} AND term IN (SELECT term {rows} AND term < {term} ORDER BY term DESC OFFSET {TERMS_KEPT})"
        );
        client.execute_typed(&statement, &[(&self.queue_id, Type::TEXT)]).await.map(drop)
    }
}
