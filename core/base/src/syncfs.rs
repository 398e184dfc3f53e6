//! Decides whether one `syncfs` of Linux may replace the syncs of many files.

/// The values of `f_type` for ext4, XFS, btrfs and F2FS, from statfs(2). Others may ignore the
/// call, as FUSE does.
const FILE_SYSTEMS: [i128; 4] = [0xef53, 0x5846_5342, 0x9123_683e, 0xf2f5_2010];

/// `magic` is the `f_type` of the file system, and `release` that of the kernel.
pub fn is_reliable(magic: i128, release: &str) -> bool {
    // The field is signed on some 32-bit platforms.
    FILE_SYSTEMS.contains(&(magic & 0xffff_ffff)) && reports_lost_writes(release)
}

/// Whether `syncfs` of this kernel fails after a lost write. See syncfs(2).
fn reports_lost_writes(release: &str) -> bool {
    let mut numbers =
        release.split(|c: char| !c.is_ascii_digit()).map(|part| part.parse::<u32>().ok());
    (numbers.next().flatten(), numbers.next().flatten()) >= (Some(5), Some(8))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn syncfs_is_used_only_on_file_systems_that_are_known_to_support_it() {
        let signed_btrfs = 0x9123_683e_u32.cast_signed().into();
        let fuse = 0x6573_5546;
        assert!(is_reliable(signed_btrfs, "6.1.0") && !is_reliable(fuse, "6.1.0"));
    }

    #[test]
    fn lost_writes_are_reported_from_linux_5_8_on() {
        assert!(["5.8.0", "5.10-rc1", "6.1.0-18-arm64"].into_iter().all(reports_lost_writes));
        assert!(!["5.4.0-150-generic", "4.19.97-v7+", ""].into_iter().any(reports_lost_writes));
    }
}
