//! DEFLATE for OpenPGP messages, in pieces between which it can be interrupted.

use miniz_oxide::{
    DataFormat, MZFlush, MZStatus, StreamResult,
    deflate::{core::CompressorOxide, stream::deflate},
    inflate::stream::{InflateState, inflate},
};
use rupg_common::Result;

use super::cipher::crypto_error;
use crate::{extensions::PIECE_BYTES, interrupt};

/// Feeds `input` to a coder until its stream ends. The coder also learns whether it has got the last piece.
fn run(
    mut input: &[u8],
    max_bytes: usize,
    mut code: impl FnMut(&[u8], &mut [u8], bool) -> StreamResult,
) -> Result<Vec<u8>> {
    let mut output = Vec::new();
    let mut buffer = [0; PIECE_BYTES];
    loop {
        let piece = &input[..input.len().min(PIECE_BYTES)];
        let result = code(piece, &mut buffer, piece.len() == input.len());
        input = &input[result.bytes_consumed..];
        interrupt::step(1 + result.bytes_consumed + result.bytes_written)?;

        let length = output.len() + result.bytes_written;
        if length > max_bytes {
            pg_bail!(PROGRAM_LIMIT_EXCEEDED, "a compressed PGP message has more than {max_bytes} bytes");
        }
        if length > output.capacity() {
            interrupt::allocate(2 * length)?;
        }
        output.extend_from_slice(&buffer[..result.bytes_written]);

        match result.status {
            Ok(MZStatus::StreamEnd) => return Ok(output),
            Ok(MZStatus::Ok) if result.bytes_consumed + result.bytes_written > 0 => {}
            _ => return Err(crypto_error("Wrong key or corrupt data")),
        }
    }
}

/// Compresses data at a level from 1 to 9.
pub(super) fn compress(data: &[u8], format: DataFormat, level: u8) -> Result<Vec<u8>> {
    let mut compressor = Box::<CompressorOxide>::default();
    compressor.set_format_and_level(format, level);
    run(data, usize::MAX, |input, output, is_last| {
        deflate(&mut compressor, input, output, if is_last { MZFlush::Finish } else { MZFlush::None })
    })
}

/// Fails with 39000 for damaged data, and with 54000 if it inflates beyond `max_bytes`.
pub(super) fn decompress(data: &[u8], format: DataFormat, max_bytes: usize) -> Result<Vec<u8>> {
    let mut state = InflateState::new_boxed(format);
    run(data, max_bytes, |input, output, _| inflate(&mut state, input, output, MZFlush::None))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn data_inflates_up_to_the_limit() {
        let data = Vec::from_iter((0..100_000_u32).map(|at| (at.wrapping_mul(at) >> 7) as u8));
        for format in [DataFormat::Raw, DataFormat::Zlib] {
            let compressed = compress(&data, format, 6).unwrap();
            assert_eq!(decompress(&compressed, format, 100_000).unwrap(), data);
            assert_eq!(decompress(&compressed, format, 99_999).unwrap_err().state().as_str(), "54000");
            assert_eq!(decompress(&compressed[..100], format, 100_000).unwrap_err().state().as_str(), "39000");
        }
    }
}
