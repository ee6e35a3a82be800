//! Splits chunks of binary COPY input into tuples and their fields. Pure logic, without I/O.
//!
//! ```text
//!   header    the 11-byte signature, flags (int32), extension length (int32), the extension's bytes
//!   tuple     field count (int16), then for each field its length (int32; -1 for NULL) and its bytes
//!   trailer   -1 (int16)
//! ```

use bytes::{Buf, Bytes, BytesMut};
use catalog::error::SqlResult;

use super::{bad_format, check_length};

/// The signature at the start of a binary COPY file.
pub const SIGNATURE: &[u8; 11] = b"PGCOPY\n\xff\r\n\0";

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Stage {
    #[default]
    Signature,
    /// This many bytes of the header extension remain to be skipped.
    Extension(usize),
    Rows,
    /// The trailer (-1) has been read.
    End,
}

/// Splits chunks of binary COPY input into tuples.
#[derive(Debug, Default)]
pub struct Tuples {
    buffer: BytesMut,
    /// The buffer length needed before parsing the current tuple is worth another attempt.
    needed_bytes: usize,
    stage: Stage,
    is_input_finished: bool,
}

impl Tuples {
    /// Adds a chunk. All tuples of the previous chunk must have been taken.
    pub fn feed(&mut self, chunk: &Bytes) {
        self.buffer.extend_from_slice(chunk);
    }
    /// Marks the end of the input.
    pub fn finish(&mut self) {
        self.is_input_finished = true;
    }

    /// Puts the next tuple's fields into `fields`, with `None` for NULL. Returns `false` if another chunk is needed or
    /// the input has ended. Fails with 22P04 for malformed input and 54000 for a tuple that is too long.
    pub fn next_tuple(&mut self, width: usize, fields: &mut Vec<Option<Bytes>>) -> SqlResult<bool> {
        loop {
            match self.stage {
                Stage::Signature => {
                    if !self.read_header()? {
                        return Ok(false);
                    }
                }
                Stage::Extension(left) => {
                    let skipped = left.min(self.buffer.len());
                    self.buffer.advance(skipped);
                    match left - skipped {
                        0 => self.stage = Stage::Rows,
                        _ if self.is_input_finished => {
                            return Err(bad_format("invalid COPY file header (wrong length)"));
                        }
                        left => {
                            self.stage = Stage::Extension(left);
                            return Ok(false);
                        }
                    }
                }
                Stage::Rows => return self.read_tuple(width, fields),
                Stage::End if self.buffer.is_empty() => return Ok(false),
                Stage::End => return Err(bad_format("received copy data after EOF marker")),
            }
        }
    }

    /// Reads the fixed part of the binary COPY header: signature, flags and extension length. Returns `false` if more
    /// input is needed.
    fn read_header(&mut self) -> SqlResult<bool> {
        let compared = self.buffer.len().min(SIGNATURE.len());
        if self.buffer[..compared] != SIGNATURE[..compared] || (self.is_input_finished && compared < SIGNATURE.len()) {
            return Err(bad_format("COPY file signature not recognized"));
        }

        let number = |at: usize| self.buffer.get(at..at + 4)?.try_into().ok().map(i32::from_be_bytes);
        let flags = number(SIGNATURE.len());
        let length = number(SIGNATURE.len() + 4);
        match flags {
            None if self.is_input_finished => return Err(bad_format("invalid COPY file header (missing flags)")),
            Some(flags) if flags & 1 << 16 != 0 => return Err(bad_format("invalid COPY file header (WITH OIDS)")),
            Some(flags) if flags >> 16 != 0 => {
                return Err(bad_format("unrecognized critical flags in COPY file header"));
            }
            _ => {}
        }

        match length.map(usize::try_from) {
            None if !self.is_input_finished => Ok(false),
            Some(Ok(length)) => {
                self.buffer.advance(SIGNATURE.len() + 8);
                self.stage = Stage::Extension(length);
                Ok(true)
            }
            _ => Err(bad_format("invalid COPY file header (missing length)")),
        }
    }

    fn read_tuple(&mut self, width: usize, fields: &mut Vec<Option<Bytes>>) -> SqlResult<bool> {
        if self.buffer.len() < self.needed_bytes.max(2) {
            if self.is_input_finished && self.buffer.len() >= 2 {
                return Err(bad_format("unexpected EOF in COPY data"));
            }
            return Ok(false);
        }

        let count = i16::from_be_bytes([self.buffer[0], self.buffer[1]]);
        if count == -1 {
            self.buffer.advance(2);
            self.stage = Stage::End;
            return self.next_tuple(width, fields);
        }
        if usize::try_from(count).ok() != Some(width) {
            return Err(bad_format(format!("row field count is {count}, expected {width}")));
        }

        let mut at = 2;
        let mut ends = Vec::with_capacity(width);
        for _ in 0..width {
            let length = self.buffer.get(at..at + 4).and_then(|length| length.try_into().ok()).map(i32::from_be_bytes);
            at += 4;
            let length = match length {
                None => return self.request_more_input(at),
                Some(-1) => None,
                Some(length) => Some(usize::try_from(length).map_err(|_| bad_format("invalid field size"))?),
            };
            at += length.unwrap_or(0);
            check_length(at)?;
            ends.push((length, at));
        }

        if self.buffer.len() < at {
            return self.request_more_input(at);
        }

        let tuple = self.buffer.split_to(at).freeze();
        self.needed_bytes = 0;
        fields.extend(ends.into_iter().map(|(length, end)| length.map(|length| tuple.slice(end - length..end))));
        Ok(true)
    }

    fn request_more_input(&mut self, needed: usize) -> SqlResult<bool> {
        if self.is_input_finished {
            return Err(bad_format("unexpected EOF in COPY data"));
        }
        self.needed_bytes = needed;
        Ok(false)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn tuples(chunks: &[&[u8]], width: usize) -> Result<Vec<Vec<Option<Bytes>>>, String> {
        let mut tuples = Tuples::default();
        let mut rows = Vec::new();
        let mut take = |tuples: &mut Tuples| {
            loop {
                let mut fields = Vec::new();
                if !tuples.next_tuple(width, &mut fields).map_err(|error| error.message.clone())? {
                    return Ok::<_, String>(());
                }
                rows.push(fields);
            }
        };

        for chunk in chunks {
            tuples.feed(&Bytes::copy_from_slice(chunk));
            take(&mut tuples)?;
        }
        tuples.finish();
        take(&mut tuples)?;
        Ok(rows)
    }

    fn file(rows: &[u8]) -> Vec<u8> {
        [SIGNATURE, &[0; 4][..], &[0, 0, 0, 2, 9, 9], rows].concat()
    }

    const ROW: &[u8] = &[0, 2, 0, 0, 0, 1, 7, 255, 255, 255, 255];

    #[test]
    fn tuples_have_fields() {
        let row = vec![Some(Bytes::from_static(&[7])), None];
        assert_eq!(tuples(&[&file(&[ROW, ROW, &[255, 255]].concat())], 2).unwrap(), [row.clone(), row.clone()]);
        assert_eq!(tuples(&[&file(ROW)], 2).unwrap(), [row], "the end may lack its mark");
        assert_eq!(tuples(&[b"1\t2\n"], 2).unwrap_err(), "COPY file signature not recognized");
        assert_eq!(tuples(&[&file(ROW)], 3).unwrap_err(), "row field count is 2, expected 3");
        assert_eq!(tuples(&[&file(&ROW[..6])], 2).unwrap_err(), "unexpected EOF in COPY data");
        assert_eq!(tuples(&[&file(&[255, 255, 1])], 2).unwrap_err(), "received copy data after EOF marker");
    }

    proptest! {
        #[test]
        fn where_chunks_end_does_not_matter(
            count in 0usize..4,
            cuts in proptest::collection::vec(any::<proptest::sample::Index>(), 0..6),
        ) {
            let bytes = file(&[&ROW.repeat(count)[..], &[255, 255]].concat());
            let mut cuts: Vec<usize> = cuts.iter().map(|cut| cut.index(bytes.len())).chain([0, bytes.len()]).collect();
            cuts.sort_unstable();
            let chunks: Vec<&[u8]> = cuts.windows(2).map(|pair| &bytes[pair[0]..pair[1]]).collect();
            prop_assert_eq!(tuples(&chunks, 2).unwrap().len(), count);
        }

        #[test]
        fn random_bytes_never_panic(rest in any::<Vec<u8>>()) {
            let _ = tuples(&[&file(&rest)], 2);
        }
    }
}
