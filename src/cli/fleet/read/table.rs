//! Tables of devices, as programs and spreadsheets save them: with commas, semicolons or tabs, and with lines above
//! the header.

use csv::{ByteRecord, ReaderBuilder, StringRecord, Trim};

use crate::tree::location::{Location, Mistakes, Path};
use crate::tree::node::{Content, Key, Node};

/// Cell delimiters, in the order in which they are tried.
const DELIMITERS: [u8; 3] = *b",;\t";

/// Most lines above the header.
const LINES_ABOVE_MAX: usize = 20;

/// The name of the password that a table gives to a device.
const PASSWORD: &str = "password";

/// Columns that hold one value, and where it belongs.
const COLUMNS: [(&str, &[&str]); 12] = [
    ("id", &["id"]),
    ("name", &["name"]),
    ("description", &["description"]),
    ("created_at", &["created_at"]),
    ("certificate_file", &["certificates", "file"]),
    ("certificate_pem", &["certificates", "pem"]),
    ("certificate_sha256", &["certificates", "sha256"]),
    ("certificate_fingerprint", &["certificates", "fingerprint"]),
    ("password_file", &["passwords", PASSWORD, "file"]),
    ("password_env", &["passwords", PASSWORD, "env"]),
    ("password_hash", &["passwords", PASSWORD, "hash"]),
    ("password_generate", &["passwords", PASSWORD, "generate"]),
];

/// Prefixes of columns that can occur many times.
const LABEL: &str = "label.";
const ALIAS: &str = "alias.";

/// The header: for each column where its cells belong, as [`column`] says.
type Header = Vec<Option<Vec<String>>>;

/// The devices of a table, one per line.
pub fn read(text: &str, file: u32, mistakes: &mut Mistakes) -> Vec<Node> {
    // A spreadsheet may declare the delimiter in its first line.
    let (given, text, above) = match text.split_once('\n') {
        Some((first, rest))
            if first.trim_end().len() == 5 && first.to_ascii_lowercase().starts_with("sep=") =>
        {
            (first.as_bytes().get(4).copied(), rest, 1)
        }
        _ => (None, text, 0),
    };
    let location = |line: u64| {
        let line = u32::try_from(line + above).unwrap_or(u32::MAX);
        Location { file, line, column: 0 }
    };
    let delimiters = given.map_or(DELIMITERS.to_vec(), |given| vec![given]);
    let Some((delimiter, line)) = delimiters.into_iter().find_map(|delimiter| header(text, delimiter)) else {
        let rule = "needs a line with the names of the columns, one of them name or id";
        mistakes.add(location(1), &Path::Root, rule);
        return Vec::new();
    };
    let mut columns = None;
    let mut devices = Vec::new();
    for record in reader(text, delimiter).into_byte_records() {
        let record = match record {
            Ok(record) => record,
            Err(error) => {
                mistakes.add(location(1), &Path::Root, format!("is no table: {error}"));
                return devices;
            }
        };
        let at = record.position().map_or(1, csv::Position::line);
        let Some(record) = cells(record).filter(|record| at >= line && !record.iter().all(str::is_empty))
        else {
            continue;
        };
        match &columns {
            None => columns = Some(header_of(&record, location(at), mistakes)),
            Some(columns) => devices.push(device(columns, &record, location(at), mistakes)),
        }
    }
    devices
}

fn reader(text: &str, delimiter: u8) -> csv::Reader<&[u8]> {
    let mut builder = ReaderBuilder::new();
    builder
        .delimiter(delimiter)
        .has_headers(false)
        .flexible(true)
        .trim(Trim::All)
        .from_reader(text.as_bytes())
}

/// The text was decoded before, so all cells are text.
fn cells(record: ByteRecord) -> Option<StringRecord> {
    StringRecord::from_byte_record(record).ok()
}

/// The line of the header, if cells are separated by this delimiter.
fn header(text: &str, delimiter: u8) -> Option<(u8, u64)> {
    let records = reader(text, delimiter).into_byte_records().take(LINES_ABOVE_MAX).filter_map(Result::ok);
    let mut records = records.filter_map(|record| Some((record.position()?.line(), cells(record)?)));
    let names_devices = |cell: &str| ["name", "id"].iter().any(|name| cell.eq_ignore_ascii_case(name));
    let found = records.find(|(_, record)| record.iter().any(names_devices));
    found.map(|(line, _)| (delimiter, line))
}

fn header_of(record: &StringRecord, location: Location, mistakes: &mut Mistakes) -> Header {
    let mut header: Header = Vec::new();
    for name in record {
        let column = column(name);
        if column == Some(Vec::new()) {
            let known: Vec<_> = COLUMNS.iter().map(|(column, _)| *column).collect();
            let rule = format!("unknown column; known are {}, label.KEY, alias.ALIAS", known.join(", "));
            mistakes.add(location, &Path::Key(&Path::Root, name), rule);
        } else if column.is_some() && header.contains(&column) {
            mistakes.add(location, &Path::Key(&Path::Root, name), "is there twice");
        }
        header.push(column);
    }
    header
}

/// Where the cells of a column belong: `None` without a name, nowhere with one that is not known. Column names ignore
/// case, except for the name of an alias.
fn column(name: &str) -> Option<Vec<String>> {
    if name.is_empty() {
        return None;
    }
    let lower = name.to_ascii_lowercase();
    let word = lower.replace(' ', "_");
    let parts = match COLUMNS.iter().find(|(column, _)| *column == word) {
        Some((_, parts)) => parts.iter().map(|part| (*part).to_owned()).collect(),
        None => match (lower.strip_prefix(LABEL), name.strip_prefix(ALIAS)) {
            (Some(key), _) if !key.is_empty() => vec!["labels".to_owned(), key.to_owned()],
            (_, Some(alias)) if !alias.is_empty() => vec!["topic_aliases".to_owned(), alias.to_owned()],
            _ => Vec::new(),
        },
    };
    Some(parts)
}

/// The device of a line, in the form that it has in other files.
fn device(header: &Header, record: &StringRecord, location: Location, mistakes: &mut Mistakes) -> Node {
    let mut entries: Vec<(Key, Node)> = Vec::new();
    let map = || Node { location, content: Content::Map(Vec::new()) };
    // A column of labels or aliases says what all devices have, also those with empty cells.
    for field in ["labels", "topic_aliases"] {
        if header.iter().flatten().flat_map(|parts| parts.first()).any(|first| first == field) {
            entries.push((Key { text: field.to_owned(), location }, map()));
        }
    }
    for (index, cell) in record.iter().enumerate().filter(|(_, cell)| !cell.is_empty()) {
        match header.get(index) {
            Some(Some(parts)) => {
                put(&mut entries, parts, Node { location, content: Content::Word(cell.to_owned()) });
            }
            _ => mistakes.add(location, &Path::Root, format!("cell {} has no name in the header", index + 1)),
        }
    }
    // A table has one certificate where other formats have a list.
    for (_, node) in entries.iter_mut().filter(|(key, _)| key.text == "certificates") {
        let certificate = std::mem::replace(&mut node.content, Content::Nothing);
        node.content = Content::List(vec![Node { location, content: certificate }]);
    }
    Node { location, content: Content::Map(entries) }
}

fn put(entries: &mut Vec<(Key, Node)>, parts: &[String], value: Node) {
    let Some((first, rest)) = parts.split_first() else { return };
    let location = value.location;
    if rest.is_empty() {
        entries.push((Key { text: first.clone(), location }, value));
        return;
    }
    if !entries.iter().any(|(key, _)| key.text == *first) {
        let map = Node { location, content: Content::Map(Vec::new()) };
        entries.push((Key { text: first.clone(), location }, map));
    }
    let inner = entries.iter_mut().find(|(key, _)| key.text == *first);
    if let Some((_, Node { content: Content::Map(inner), .. })) = inner {
        put(inner, rest, value);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn devices(text: &str) -> (Vec<Node>, Vec<String>) {
        let mut mistakes = Mistakes::default();
        let file = mistakes.open("d.csv".to_owned());
        let devices = read(text, file, &mut mistakes);
        let said = mistakes
            .sorted()
            .iter()
            .map(|it| format!("{}: {}", mistakes.show(it.location), it.message))
            .collect();
        (devices, said)
    }

    /// Without positions, which differ.
    fn contents(text: &str) -> String {
        let (devices, said) = devices(text);
        assert_eq!(said, Vec::<String>::new(), "{text}");
        let text = format!("{devices:?}");
        text.split("line: ").map(|part| part.trim_start_matches(|it: char| it.is_ascii_digit())).collect()
    }

    #[test]
    fn a_table_is_the_same_however_it_was_saved() {
        let plain =
            "name,label.role,alias.o,certificate_file\np1,pump,$devices/{id}/events,c/p1.pem\np2,,,\n";
        let expected = contents(plain);
        let others = [
            plain.replace('\n', "\r\n"),
            plain.replace(',', ";"),
            plain.replace(',', "\t"),
            format!("sep=;\r\n{}", plain.replace(',', ";")),
            format!("Pumps of plant 7,,,\n,,,\n{plain},,,\n"),
            plain
                .replace("name,label.role", " Name ,LABEL.Role")
                .replace("certificate_file", "Certificate file"),
            plain.replace("p1,pump", "\"p1\" , \"pump\"").replace(" , ", ","),
            plain.replace('\n', ",,\n"),
        ];
        for other in others {
            assert_eq!(contents(&other), expected, "{other}");
        }
    }

    #[test]
    fn mistakes_have_their_line() {
        let (found, said) = devices("name,colour,name\nx,,,y\n");
        assert_eq!(found.len(), 1);
        assert!(said[0].starts_with("d.csv:1: colour: unknown column; known are id, name"), "{said:?}");
        assert_eq!(said[1..], ["d.csv:1: name: is there twice", "d.csv:2: cell 4 has no name in the header"]);
        let (_, said) = devices("serial;colour\n1;red\n");
        assert_eq!(said, ["d.csv:1: needs a line with the names of the columns, one of them name or id"]);
    }
}
