//! Reads the columns `password_hash` and `salt` as `--hash-algorithm` and `--salt-position` describe them.
//!
//! The forms are those of EMQX. A SHA-2 hash is hexadecimal, and its salt is the text of the cell, even if that looks
//! hexadecimal too. A bcrypt hash contains its salt.

use rookery_engine::domain::hex;
use rookery_engine::input::table::{DeviceTable, Field};
use rookery_engine::verify::stored::{StoredHash, StoredHashError, is_bcrypt};
use rookery_engine::verify::wrapped::{
    DigestAlgorithm, DigestScheme, OneRoundError, OneRoundHash, SaltPosition,
};

use crate::arguments::import::{CsvArguments, HashAlgorithm, SaltSetting};

/// What the column `password_hash` holds.
#[derive(Clone, Copy)]
pub(super) enum HashColumn {
    Bcrypt,
    /// Without a position, the salt is not used.
    OneRound(DigestAlgorithm, Option<SaltPosition>),
}

/// A cell of the column.
pub(super) enum HashCell {
    /// A hash that is stored as it is.
    Slow(String),
    OneRound(OneRoundHash),
}

/// Why the flags do not fit the table. Guessing instead would lock out every device.
#[derive(Debug, thiserror::Error)]
pub(super) enum HashColumnError {
    #[error(
        "--hash-algorithm needs a column password_hash: select the hashes with --map password_hash=COLUMN"
    )]
    HashesMissing,
    #[error("the table has salts, so --salt-position is required: use salt_position of EMQX's authenticator")]
    UnknownPosition,
    #[error("the table has no salts: select them with --map salt=COLUMN, or use --salt-position disable")]
    SaltsMissing,
}

/// Why a cell is not a hash of the given algorithm. The error never includes the hash.
#[derive(Debug, thiserror::Error)]
pub(super) enum HashCellError {
    #[error("must be a bcrypt hash, which starts with $2a$, $2b$ or $2y$")]
    NotBcrypt,
    #[error("must have {digits} hexadecimal digits for {algorithm} (got {characters} characters)")]
    NotHexadecimal { algorithm: &'static str, digits: usize, characters: usize },
    #[error(transparent)]
    Stored(#[from] StoredHashError),
    #[error(transparent)]
    OneRound(#[from] OneRoundError),
}

impl HashColumn {
    /// `Ok(None)` without `--hash-algorithm`.
    pub(super) fn of(
        arguments: &CsvArguments,
        table: &DeviceTable<'_>,
    ) -> Result<Option<Self>, HashColumnError> {
        let Some(algorithm) = arguments.hash_algorithm else { return Ok(None) };
        if !table.columns.iter().any(|column| column.fields.contains(&Field::PasswordHash)) {
            return Err(HashColumnError::HashesMissing);
        }
        let algorithm = match algorithm {
            HashAlgorithm::Bcrypt => return Ok(Some(Self::Bcrypt)),
            HashAlgorithm::Sha256 => DigestAlgorithm::Sha256,
            HashAlgorithm::Sha512 => DigestAlgorithm::Sha512,
        };
        let position = match arguments.salt_position {
            None if has_values(table, &Field::Salt) => return Err(HashColumnError::UnknownPosition),
            None | Some(SaltSetting::Disable) => None,
            Some(_) if !table.columns.iter().any(|column| column.fields.contains(&Field::Salt)) => {
                return Err(HashColumnError::SaltsMissing);
            }
            Some(SaltSetting::Prefix) => Some(SaltPosition::Prefix),
            Some(SaltSetting::Suffix) => Some(SaltPosition::Suffix),
        };
        Ok(Some(Self::OneRound(algorithm, position)))
    }

    /// Whether the table has salts although the flags say that its SHA-2 hashes have none.
    pub(super) fn ignores_salts(self, table: &DeviceTable<'_>) -> bool {
        matches!(self, Self::OneRound(_, None)) && has_values(table, &Field::Salt)
    }

    pub(super) fn read(self, text: &str, salt: &str) -> Result<HashCell, HashCellError> {
        match self {
            Self::Bcrypt if !is_bcrypt(text) => Err(HashCellError::NotBcrypt),
            Self::Bcrypt => Ok(StoredHash::parse(text).map(|_| HashCell::Slow(text.to_owned()))?),
            Self::OneRound(algorithm, position) => {
                let digits = 2 * algorithm.output_bytes();
                let digest = hex::decode_any(text).filter(|_| text.len() == digits).ok_or_else(|| {
                    let (algorithm, characters) = (algorithm.as_str(), text.chars().count());
                    HashCellError::NotHexadecimal { algorithm, digits, characters }
                })?;
                let salt = position.map_or(Vec::new(), |_| salt.into());
                let scheme =
                    DigestScheme { algorithm, position: position.unwrap_or(SaltPosition::Suffix), salt };
                Ok(HashCell::OneRound(OneRoundHash::new(scheme, digest)?))
            }
        }
    }
}

/// Whether `--hash-algorithm` could import a hash that is skipped without the flag.
pub(super) fn needs_algorithm(text: &str) -> bool {
    is_bcrypt(text) || [64, 128].contains(&text.len()) && hex::decode_any(text).is_some()
}

fn has_values(table: &DeviceTable<'_>, field: &Field) -> bool {
    table.columns.iter().any(|column| column.fields.contains(field) && column.first_line.is_some())
}
