//! The user's table: the statement that inserts into it, and the JSON that this statement takes.

use std::borrow::Cow;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use rookery_engine::domain::{hex, json_text};
use tokio_postgres::types::Type;
use tokio_postgres::{Client, Error};

use crate::record::OutputRecord;
use crate::targets::contract::BatchEntry;

/// The columns of type bytea, and whether a deferrable key or a rule forbids ON CONFLICT.
const DESCRIBE: &str = "SELECT
    ARRAY(SELECT attname::text FROM pg_attribute JOIN pg_type ON pg_type.oid = atttypid
        WHERE attrelid = to_regclass($1) AND 'bytea'::regtype IN (atttypid, typbasetype)),
    EXISTS(SELECT FROM pg_index WHERE indrelid = to_regclass($1) AND NOT indimmediate)
        OR EXISTS(SELECT FROM pg_rewrite WHERE ev_class = to_regclass($1) AND ev_type IN ('2', '3'))";

/// A sequence that the default of an unlisted column needs, and that the user may not use.
const FORBIDDEN_SEQUENCE: &str = "SELECT relname::text FROM pg_attrdef
    JOIN pg_attribute ON attrelid = adrelid AND attnum = adnum
    JOIN pg_depend ON classid = 'pg_attrdef'::regclass AND objid = pg_attrdef.oid
    JOIN pg_class ON refclassid = 'pg_class'::regclass AND pg_class.oid = refobjid
    WHERE adrelid = to_regclass($1) AND attname::text <> ALL($2)
        AND CASE WHEN relkind = 'S' THEN NOT has_sequence_privilege(pg_class.oid, 'USAGE, UPDATE') END
    LIMIT 1";

pub(super) fn quoted(name: &str) -> String {
    format!("\"{}\"", name.replace('"', "\"\""))
}

/// Joins a piece of SQL for each column, which gets the quoted name.
fn joined<'a>(
    columns: impl IntoIterator<Item = &'a String>,
    separator: &str,
    piece: fn(String) -> String,
) -> String {
    columns.into_iter().map(|name| piece(quoted(name))).collect::<Vec<_>>().join(separator)
}

pub(super) struct UserTable {
    /// The quoted table name.
    pub name: String,
    /// The column names, in the order of the output's fields.
    pub columns: Vec<String>,
    pub upsert: Vec<String>,
}

/// How to insert into the table as a connection has found it.
pub(super) struct TableLayout {
    /// Takes the rows as one JSON array.
    pub insert: String,
    /// One bit for each column of type bytea, as in [`OutputRecord::binary_fields`].
    binary_columns: u128,
}

impl UserTable {
    pub async fn describe(&self, client: &Client) -> Result<TableLayout, Error> {
        let row = client.query_typed_one(DESCRIBE, &[(&self.name, Type::TEXT)]).await?;
        let binary: Vec<String> = row.try_get(0)?;
        let bits =
            self.columns.iter().enumerate().map(|(bit, name)| u128::from(binary.contains(name)) << bit);
        Ok(TableLayout { insert: self.insert_statement(row.try_get(1)?), binary_columns: bits.sum() })
    }

    pub async fn forbidden_sequence(&self, client: &Client) -> Result<Option<String>, Error> {
        let row = client
            .query_typed_opt(
                FORBIDDEN_SEQUENCE,
                &[(&self.name, Type::TEXT), (&self.columns, Type::TEXT_ARRAY)],
            )
            .await?;
        row.map(|row| row.try_get(0)).transpose()
    }

    fn insert_statement(&self, forbids_on_conflict: bool) -> String {
        let table = &self.name;
        let columns = joined(&self.columns, ", ", |name| name);
        // With a row of nulls as its base, rather than NULL, the function does not check the domains of other columns.
        let rows = format!("json_populate_recordset(ROW((NULL::{table}).*)::{table}, $1::json)");
        if self.upsert.is_empty() {
            let on_conflict = if forbids_on_conflict { "" } else { "ON CONFLICT DO NOTHING" };
            return format!("INSERT INTO {table} ({columns}) SELECT {columns} FROM {rows} {on_conflict}");
        }
        // One statement may update a row only once, so the last record of each key wins. Null keys never conflict.
        let keys = joined(&self.upsert, ", ", |name| name);
        let has_null = joined(&self.upsert, " OR ", |name| format!("{name} IS NULL"));
        let distinct = format!("{keys}, CASE WHEN {has_null} THEN rookery_order END");
        let values = self.columns.iter().filter(|name| !self.upsert.contains(name));
        let updates = joined(values, ", ", |name| format!("{name} = excluded.{name}"));
        format!(
            "INSERT INTO {table} ({columns}) SELECT DISTINCT ON ({distinct}) {columns}
            FROM (SELECT {columns}, row_number() OVER () AS rookery_order FROM {rows}) AS numbered
            ORDER BY {distinct}, rookery_order DESC
            ON CONFLICT ({keys}) DO UPDATE SET {updates}"
        )
    }
}

impl TableLayout {
    /// The parameter of [`Self::insert`].
    pub fn rows<'a>(&self, messages: &[&'a [BatchEntry<'a>]]) -> String {
        let mut json = String::from("[");
        for entry in messages.iter().copied().flatten() {
            if json.len() > 1 {
                json.push(',');
            }
            match self.with_hex(entry.record) {
                Some(row) => json.push_str(&row),
                None => {
                    json.push_str(str::from_utf8(&entry.record.body).expect("a record of fields is JSON"))
                }
            }
        }
        json + "]"
    }

    /// Records have bytes in Base64, but bytea is read from hex. `None` if there is nothing to convert.
    fn with_hex(&self, record: &OutputRecord) -> Option<String> {
        let converted = record.binary_fields & self.binary_columns;
        if converted == 0 {
            return None;
        }
        let members = json_text::members(str::from_utf8(&record.body).ok()?).ok()?;
        let mut fields = Vec::from_iter(members.into_iter().map(|(key, value)| (key, Cow::Borrowed(value))));
        for (_, (_, value)) in fields.iter_mut().enumerate().filter(|(bit, _)| converted >> bit & 1 == 1) {
            let bytes = STANDARD.decode(value.trim_matches('"')).ok()?;
            *value = Cow::Owned(format!(r#""\\x{}""#, hex::encode(&bytes)));
        }
        Some(json_text::object(fields))
    }
}
