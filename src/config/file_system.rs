//! Recognizes the file systems that cannot hold a data directory.

use std::path::Path;

/// Explains why the file system of `path`, or of its nearest existing ancestor, cannot hold a data directory.
pub fn unsupported_file_system(path: &Path) -> Option<String> {
    let absolute = std::path::absolute(path).ok()?;
    let name = unsupported_name(absolute.ancestors().find_map(magic_number)?)?;
    Some(format!(
        "{} is on {name}, which may lack the permissions, locks or renames that a node needs; use a local disk or a \
         block volume",
        path.display()
    ))
}

/// The numbers are those of `statfs(2)`.
fn unsupported_name(magic_number: u32) -> Option<&'static str> {
    match magic_number {
        0x517B | 0xFF53_4D42 | 0xFE53_4D42 => Some("an SMB share"),
        0x4D44 | 0x2011_BAB0 => Some("a FAT file system"),
        0x0102_1997 | 0x786F_4256 | 0x6A65_6A63 => Some("a folder that is shared with a virtual machine"),
        _ => None,
    }
}

#[cfg(target_os = "linux")]
fn magic_number(path: &Path) -> Option<u32> {
    rustix::fs::statfs(path).ok().map(|found| found.f_type as u32)
}

#[cfg(not(target_os = "linux"))]
fn magic_number(_path: &Path) -> Option<u32> {
    None
}

#[cfg(test)]
#[cfg(target_os = "linux")]
mod tests {
    use super::*;

    #[test]
    fn smb_is_recognized_and_a_local_file_system_is_not() {
        assert_eq!(unsupported_name(0xFE53_4D42), Some("an SMB share"));
        assert_eq!(magic_number(Path::new("/proc")), Some(0x9FA0));
        assert_eq!(unsupported_file_system(Path::new("/dev/shm/not/yet/created")), None);
    }
}
