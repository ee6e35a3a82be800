//! Encodes the server's (backend) protocol messages with the crate `pgwire`. Encoding only appends to a buffer, and
//! never fails.
//!
//! DataRow and CopyData are encoded directly into the output buffer, with the length filled in afterwards, because
//! `pgwire`'s types for them would cost an allocation and a copy per row.

use bytes::{BufMut, Bytes, BytesMut};
use catalog::error::{Report, Severity, cut_field};
use pgwire::messages::{
    Message,
    copy::{CopyInResponse, CopyOutResponse, MESSAGE_TYPE_BYTE_COPY_DATA},
    data::{FieldDescription, MESSAGE_TYPE_BYTE_DATA_ROW, ParameterDescription, RowDescription},
    response::{self, CommandComplete, ErrorResponse, NoticeResponse, NotificationResponse, ReadyForQuery},
    startup::{BackendKeyData, NegotiateProtocolVersion, ParameterStatus, SecretKey},
};
use session::{CopyFormat, Field, TransactionStatus};

/// Writes messages one after another into a buffer, for a client with this encoding.
pub struct Backend<'a>(pub &'a mut BytesMut, pub pg::Encoding);

impl Backend<'_> {
    /// Appends a message. A message longer than clients accept for its type (30,000 bytes for most) is omitted, because
    /// libpq would close the connection. One with a character that the client's encoding lacks is replaced with
    /// a report of 22P05: an error for an error, and otherwise a warning.
    pub fn message(&mut self, message: impl Message) {
        let start = self.0.len();
        // Encoding fails if the message is too long. Remove the type byte, which `pgwire` has already written by then.
        if message.encode(self.0).is_err() {
            self.0.truncate(start);
        }

        if let Err(error) = super::recode::to_client(self.0, start, self.1) {
            let severity = match &self.0[start..] {
                [b'E', _, _, _, _, fields @ ..] if fields.starts_with(b"SFATAL") => Severity::Fatal,
                [b'E', ..] => Severity::Error,
                _ => Severity::Warning,
            };
            self.0.truncate(start);
            self.report(&error.with_severity(severity));
        }
    }
    /// Appends ParameterStatus, the value of a setting that drivers track.
    pub fn parameter_status(&mut self, name: &str, value: &str) {
        self.message(ParameterStatus::new(replace_nul_bytes(name), replace_nul_bytes(value)));
    }
    /// Appends BackendKeyData: the process id and the secret (4 to 256 bytes) that a CancelRequest must carry.
    pub fn key_data(&mut self, pid: u32, secret: Bytes) {
        self.message(BackendKeyData::new(pid as i32, SecretKey::Bytes(secret)));
    }
    /// Appends NegotiateProtocolVersion: the newest supported version, 3.`minor`, and the unknown extensions.
    pub fn negotiate_version(&mut self, minor: u16, unknown: Vec<String>) {
        self.message(NegotiateProtocolVersion::new(3 << 16 | i32::from(minor), unknown));
    }
    /// Appends ReadyForQuery.
    pub fn ready(&mut self, status: TransactionStatus) {
        self.message(ReadyForQuery::new(match status {
            TransactionStatus::Idle => response::TransactionStatus::Idle,
            TransactionStatus::InTransaction => response::TransactionStatus::Transaction,
            TransactionStatus::Failed => response::TransactionStatus::Error,
        }));
    }
    /// Appends an ErrorResponse or NoticeResponse message to the output. Fields that are not set are omitted.
    pub fn report(&mut self, report: &Report) {
        let position = report.position.map(|p| p.to_string());
        let (inner, inner_position) = report.inner.clone().unzip();
        let inner_position = inner_position.flatten().map(|p| p.to_string());
        let object = &report.object;
        let fields = [
            (b'S', Some(report.severity.as_str())),
            (b'V', Some(report.severity.as_str())),
            (b'C', Some(report.sqlstate.0)),
            (b'M', Some(report.message.as_str())),
            (b'D', report.detail.as_deref()),
            (b'H', report.hint.as_deref()),
            (b'P', position.as_deref()),
            (b'p', inner_position.as_deref()),
            (b'q', inner.as_deref()),
            (b'W', report.place.as_deref()),
            (b's', object.schema.as_deref()),
            (b't', object.table.as_deref()),
            (b'c', object.column.as_deref()),
            (b'd', object.data_type.as_deref()),
            (b'n', object.constraint.as_deref()),
            (b'R', report.routine),
        ];
        let present_fields =
            fields.into_iter().filter_map(|(field, value)| Some((field, value.filter(|v| !v.is_empty())?)));
        let fields = present_fields.map(|(field, value)| (field, replace_nul_bytes(cut_field(value)))).collect();

        match report.severity {
            Severity::Error | Severity::Fatal => self.message(ErrorResponse::new(fields)),
            _ => self.message(NoticeResponse::new(fields)),
        }
    }
    /// Appends RowDescription, the columns of the rows that follow.
    pub fn row_description(&mut self, fields: &[Field]) {
        let describe = |field: &Field| {
            let (type_oid, type_mod) = field.wire_type();
            FieldDescription::new(
                replace_nul_bytes(&field.name),
                field.table_oid as i32,
                field.column_id,
                type_oid,
                field.type_len(),
                type_mod,
                field.format.code(),
            )
        };
        self.message(RowDescription::new(fields.iter().map(describe).collect()));
    }
    /// Appends ParameterDescription, the types of a statement's parameters.
    pub fn parameter_description(&mut self, oids: &[u32]) {
        self.message(ParameterDescription::new(oids.to_vec()));
    }
    /// Appends DataRow; `body` writes the column count and the columns. If it fails, nothing is appended.
    pub fn data_row<E>(&mut self, body: impl FnOnce(&mut BytesMut) -> Result<(), E>) -> Result<(), E> {
        let at = self.0.len();
        let mut result = Ok(());
        self.write_message(MESSAGE_TYPE_BYTE_DATA_ROW, |b| result = body(b));
        if result.is_err() {
            self.0.truncate(at);
        }
        result
    }
    /// Appends NotificationResponse for a NOTIFY from the session `pid`.
    pub fn notification(&mut self, pid: u32, channel: &str, payload: &str) {
        self.message(NotificationResponse::new(pid as i32, replace_nul_bytes(channel), replace_nul_bytes(payload)));
    }
    /// Appends CommandComplete with the command tag.
    pub fn command_complete(&mut self, tag: String) {
        self.message(CommandComplete::new(tag));
    }
    /// Appends CopyInResponse or CopyOutResponse.
    pub fn copy_response(&mut self, into_server: bool, format: CopyFormat) {
        let each = (0..format.columns).map(|_| i16::from(format.binary)).collect();
        if into_server {
            self.message(CopyInResponse::new(i8::from(format.binary), format.columns, each))
        } else {
            self.message(CopyOutResponse::new(i8::from(format.binary), format.columns, each))
        }
    }
    /// Appends FunctionCallResponse. `value` holds the result's length, or -1 for NULL, and its bytes.
    pub fn function_result(&mut self, value: &[u8]) {
        self.write_message(b'V', |b| b.put_slice(value));
    }
    /// Appends the type and length of CopyData. The caller appends its `data_bytes`, which are at most 1 GB.
    pub fn copy_data_header(&mut self, data_bytes: usize) {
        self.0.put_u8(MESSAGE_TYPE_BYTE_COPY_DATA);
        self.0.put_u32(u32::try_from(data_bytes + 4).expect("a message is shorter than 4 GiB"));
    }
    /// Appends CopyData whose content `body` writes.
    pub fn copy_data_with(&mut self, body: impl FnOnce(&mut BytesMut)) {
        self.write_message(MESSAGE_TYPE_BYTE_COPY_DATA, body);
    }

    fn write_message(&mut self, kind: u8, body: impl FnOnce(&mut BytesMut)) {
        self.0.put_u8(kind);
        let at = self.0.len();
        self.0.put_i32(0);
        body(self.0);
        let length = u32::try_from(self.0.len() - at).expect("a message is shorter than 4 GiB");
        self.0[at..at + 4].copy_from_slice(&length.to_be_bytes());
    }
}

/// Replaces zero bytes by spaces, because the protocol's strings are zero-terminated.
fn replace_nul_bytes(text: &str) -> String {
    if text.as_bytes().contains(&0) { text.replace('\0', " ") } else { text.to_owned() }
}

#[cfg(test)]
mod tests {
    use super::*;
    use catalog::error::SqlError;
    use pgwire::messages::extendedquery::ParseComplete;

    fn written(write: impl FnOnce(&mut Backend<'_>)) -> BytesMut {
        let mut out = BytesMut::new();
        write(&mut Backend(&mut out, pg::Encoding::default()));
        out
    }

    #[test]
    fn lengths_count_themselves_and_the_body() {
        assert_eq!(&written(|b| b.ready(TransactionStatus::Failed))[..], b"Z\0\0\0\x05E");
        assert_eq!(&written(|b| b.message(ParseComplete::new()))[..], b"1\0\0\0\x04");
        assert_eq!(&written(|b| b.command_complete("INSERT 0 1".into()))[..], b"C\0\0\0\x0fINSERT 0 1\0");
    }

    #[test]
    fn empty_fields_of_a_report_are_left_out() {
        let error = SqlError::invalid_input("integer", "a\0b").with_position(8).with_table("public", "");
        let out = written(|b| b.report(&error));
        let fields = &b"SERROR\0VERROR\0C22P02\0Minvalid input syntax for type integer: \"a b\"\0P8\0spublic\0\0"[..];
        assert_eq!((out[0], &out[5..]), (b'E', fields));
        assert_eq!(u32::from_be_bytes(out[1..5].try_into().unwrap()) as usize, out.len() - 1);
    }

    #[test]
    fn a_row_that_cannot_be_written_leaves_nothing_behind() {
        let out = written(|b| {
            assert_eq!(
                b.data_row(|b| {
                    b.put_u8(1);
                    Err(())
                }),
                Err(())
            );
            assert_eq!(
                b.data_row(|b| {
                    b.put_i16(0);
                    Ok::<_, ()>(())
                }),
                Ok(())
            );
        });
        assert_eq!(&out[..], b"D\0\0\0\x06\0\0");
    }

    #[test]
    fn what_clients_would_hang_up_over_is_left_out() {
        let out = written(|b| {
            b.parameter_status("application_name", &"x".repeat(40_000));
            b.ready(TransactionStatus::Idle);
        });
        assert_eq!(&out[..], b"Z\0\0\0\x05I");
    }

    #[test]
    fn versions_are_negotiated() {
        let out = written(|b| b.negotiate_version(2, vec!["_pq_.x".into()]));
        assert_eq!(&out[5..], b"\0\x03\0\x02\0\0\0\x01_pq_.x\0");
    }
}
