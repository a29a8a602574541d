//! The dump that `tree load` reads twice: first to check, and then to write.

use std::fs::File;
use std::io::{self, BufRead, BufReader, IsTerminal, Read, Seek};
use std::path::Path;

use flate2::Compression;
use flate2::read::{DeflateDecoder, DeflateEncoder};

use crate::common::error::{Error, Result};
use crate::common::progress::Progress;

pub(super) enum Input {
    File(File),
    /// What a pipe delivered. It stays in memory, because it may have secrets, and no directory
    /// need be writable.
    Compressed(Vec<u8>),
}

impl Input {
    pub(super) fn open(path: Option<&Path>) -> Result<Input> {
        match path {
            Some(path) if path.as_os_str() != "-" => Input::of_path(path).map_err(|e| {
                Error::failed(format!("cannot open the dump {}: {e}", path.display()))
            }),
            _ if io::stdin().is_terminal() => Err(Error::wrong(
                "name a file, or pipe `ferrokeeper tree dump` into this command",
            )),
            _ => Input::of_pipe(io::stdin())
                .map_err(|e| Error::failed(format!("cannot read the dump: {e}"))),
        }
    }

    fn of_path(path: &Path) -> io::Result<Input> {
        let file = File::open(path)?;
        if file.metadata()?.is_file() {
            Ok(Input::File(file))
        } else {
            Input::of_pipe(file)
        }
    }

    fn of_pipe(pipe: impl Read) -> io::Result<Input> {
        let _progress = Progress::new("reading the dump", 0);
        let mut bytes = Vec::new();
        DeflateEncoder::new(pipe, Compression::fast()).read_to_end(&mut bytes)?;
        Ok(Input::Compressed(bytes))
    }

    pub(super) fn read_from_start(&mut self) -> io::Result<Box<dyn BufRead + '_>> {
        Ok(match self {
            Input::File(file) => {
                file.rewind()?;
                Box::new(BufReader::new(file))
            }
            Input::Compressed(bytes) => Box::new(BufReader::new(DeflateDecoder::new(&bytes[..]))),
        })
    }
}
