//! Reads all user-supplied files and text, tolerating the variations that editors, shells and other tools produce.
//!
//! [`file`] reads files. [`text`] decodes short values such as secrets, and [`document`] decodes longer files in any
//! encoding. [`pem`] extracts certificates from surrounding text, and [`key`] handles certificate and key file formats.
//! [`crl`] extracts revocation lists.
//! [`host`] and [`log_filter`] normalize host names and log filters. [`table`] parses CSV files of devices.
//!
//! Errors name the unsupported format and the fix. They never quote the content, which may contain a secret.

pub mod crl;
pub mod document;
pub mod file;
pub mod host;
pub mod key;
pub mod log_filter;
pub mod pem;
pub mod table;
pub mod text;
