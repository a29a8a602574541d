//! The queries of the C library's resolver that `std` lacks. Both block.

use std::ffi::{CStr, CString, c_char, c_int, c_void};
use std::net::{IpAddr, SocketAddr};

const INTERNET: c_int = 1;
const SRV: c_int = 33;

/// The name that reverse DNS gives to an address. The owner of the address can choose any name.
pub fn name_of(address: IpAddr) -> Option<String> {
    let raw = socket2::SockAddr::from(SocketAddr::new(address, 0));
    let mut name = [0u8; 1025];
    // SAFETY: both pointers are valid for the lengths passed with them.
    let failed = unsafe {
        libc::getnameinfo(
            raw.as_ptr().cast(),
            raw.len(),
            name.as_mut_ptr().cast(),
            name.len() as libc::socklen_t,
            std::ptr::null_mut(),
            0,
            libc::NI_NAMEREQD,
        )
    };

    let name = CStr::from_bytes_until_nul(&name).ok()?.to_str().ok()?;
    (failed == 0).then(|| name.to_owned())
}

/// The raw response to a query for SRV records, or what has failed.
pub fn query_srv(name: &str) -> Result<Vec<u8>, &'static str> {
    let search = find_res_search().ok_or("the C library has no res_search")?;
    let name = CString::new(name).map_err(|_| "invalid DNS name")?;

    let room = u16::MAX;
    let mut answer = vec![0; room.into()];
    // SAFETY: the name is NUL-terminated, and the buffer is `room` bytes long.
    let len = unsafe {
        search(
            name.as_ptr(),
            INTERNET,
            SRV,
            answer.as_mut_ptr(),
            room.into(),
        )
    };

    let len = usize::try_from(len).map_err(|_| "no SRV records, or no response from DNS")?;
    answer.truncate(len);
    Ok(answer)
}

type Search = unsafe extern "C" fn(*const c_char, c_int, c_int, *mut u8, c_int) -> c_int;

/// Looks up `res_search` at run time. On macOS and before glibc 2.34 the symbol has another name
/// and is in another library, and one binary must run with every glibc.
fn find_res_search() -> Option<Search> {
    let (library, symbol) = if cfg!(target_os = "macos") {
        (c"libresolv.9.dylib", c"res_9_search")
    } else {
        (c"libresolv.so.2", c"__res_search")
    };

    // SAFETY: the names are NUL-terminated, all symbols have that signature, and the library is
    // never closed.
    unsafe {
        let mut found = libc::dlsym(libc::RTLD_DEFAULT, c"res_search".as_ptr());
        if found.is_null() {
            let library = libc::dlopen(library.as_ptr(), libc::RTLD_NOW);
            if !library.is_null() {
                found = libc::dlsym(library, symbol.as_ptr());
            }
        }
        std::mem::transmute::<*mut c_void, Option<Search>>(found)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_c_library_has_a_resolver() {
        assert!(find_res_search().is_some());
    }
}
