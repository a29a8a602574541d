//! Reduces the resident memory of an idle or small server.

use base::hooks;

/// Turns transparent huge pages off if the memory budget is small. Partly used huge pages waste tens of megabytes under
/// load, which is more than a small budget leaves to the allocator.
pub(super) fn avoid_huge_pages_if_small(total_bytes: usize) {
    const SMALL_BYTES_MAX: usize = 512 << 20;
    if total_bytes <= SMALL_BYTES_MAX && !hooks::shares_process() {
        // A failure changes nothing.
        let _ = nix::sys::prctl::set_thp_disable(true);
    }
}

/// Drops all resident code pages, because opening the store touches megabytes of code that is not needed afterwards.
/// The pages are file-backed, and are faulted in again on demand.
pub(super) fn drop_start_code() {
    let Ok(maps) = std::fs::read_to_string("/proc/self/maps") else {
        return;
    };
    for (start, end) in maps.lines().filter_map(code_of_a_file) {
        // SAFETY: the kernel lists the range as a read-only, executable mapping of a file. Dropped pages are read from
        // the file again, with the same bytes.
        unsafe {
            libc::madvise(start as *mut libc::c_void, end - start, libc::MADV_DONTNEED);
        }
    }
}

/// The address range in a line of `/proc/self/maps`, if the line maps a file's code:
/// `start-end r-xp offset device inode path`.
fn code_of_a_file(line: &str) -> Option<(usize, usize)> {
    let mut fields = line.split_ascii_whitespace();
    let (start, end) = fields.next()?.split_once('-')?;
    let is_code = fields.next()? == "r-xp";
    let is_file = fields.nth(3).is_some_and(|path| path.starts_with('/'));
    let address = |text| usize::from_str_radix(text, 16).ok();
    (is_code && is_file).then_some((address(start)?, address(end)?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_code_of_files_is_dropped() {
        let code = "55d0c0200000-55d0c0a00000 r-xp 00200000 fe:00 1234 /usr/bin/ferrokeeper";
        assert_eq!(
            code_of_a_file(code),
            Some((0x55d0_c020_0000, 0x55d0_c0a0_0000))
        );
        for other in [
            "55d0c0a00000-55d0c0a10000 r--p 00a00000 fe:00 1234 /usr/bin/ferrokeeper",
            "55d0c0a10000-55d0c0a20000 rw-p 00a10000 fe:00 1234 /usr/bin/ferrokeeper",
            "7ffc0a5f2000-7ffc0a5f4000 r-xp 00000000 00:00 0 [vdso]",
            "7f0000000000-7f0000001000 r-xp 00000000 00:00 0",
            "",
        ] {
            assert_eq!(code_of_a_file(other), None, "{other}");
        }
    }

    #[test]
    fn process_survives_dropping_its_code_pages() {
        drop_start_code();
        assert_eq!(code_of_a_file("x"), None);
    }
}
