use bytes::{BufMut, Bytes};
use pgwire::messages::startup::SecretKey;

use super::*;

fn frame(kind: u8, body: &[u8]) -> BytesMut {
    let mut out = BytesMut::new();
    out.put_u8(kind);
    out.put_i32(body.len() as i32 + 4);
    out.put_slice(body);
    out
}
fn read(kind: u8, body: &[u8]) -> Result<PgWireFrontendMessage, MalformedMessage> {
    Frame::cut(&mut frame(kind, body)).unwrap().unwrap().decode()
}
fn refused(kind: u8, body: &[u8]) -> MalformedMessage {
    read(kind, body).expect_err("it makes no sense")
}

#[test]
fn a_frame_is_cut_only_when_whole() {
    let whole = frame(b'Q', b"SELECT 1\0");
    for n in 0..whole.len() {
        assert_eq!(Frame::cut(&mut BytesMut::from(&whole[..n])), Ok(None), "{n} bytes");
    }
    let mut two = BytesMut::from(&[&whole[..], &frame(b'S', b"")[..]].concat()[..]);
    let first = Frame::cut(&mut two).unwrap().unwrap().decode();
    assert!(matches!(first, Ok(PgWireFrontendMessage::Query(query)) if query.query == "SELECT 1"));
    assert_eq!(Frame::cut(&mut two), Ok(Some(Frame(frame(b'S', b"")))));
    assert_eq!(Frame::cut(&mut two), Ok(None));
}

#[test]
fn frames_that_cannot_be_are_refused_before_they_are_read() {
    let cut = |bytes: &[u8]| Frame::cut(&mut BytesMut::from(bytes));
    assert_eq!(cut(b"G"), Err(BadFrame::UnknownType(b'G')));
    assert_eq!(cut(b"Q\0\0\0\x03"), Err(BadFrame::Length(3)));
    assert_eq!(cut(b"Q\xff\xff\xff\xff"), Err(BadFrame::Length(-1)));
    assert!(matches!(cut(b"Q\x3f\xff\xff\xfe"), Ok(None)));
    assert!(matches!(cut(b"Q\x3f\xff\xff\xff"), Err(BadFrame::TooLong(_))));
    assert!(matches!(cut(b"Q\x7f\xff\xff\xff"), Err(BadFrame::TooLong(_))));
    assert_eq!(cut(b"E\0\0\x27\x11"), Err(BadFrame::Length(10_001)), "a portal's name is no place for data");
    assert_eq!(cut(b"E\0\0\x27\x10"), Ok(None));
}

#[test]
fn bind_is_read_whole() {
    let body = b"p\0s\0\0\x01\0\x01\0\x02\0\0\0\x02ab\xff\xff\xff\xff\0\0";
    let Ok(PgWireFrontendMessage::Bind(bind)) = read(b'B', body) else { panic!("it is whole") };
    assert_eq!((bind.portal_name.as_deref(), bind.statement_name.as_deref()), (Some("p"), Some("s")));
    assert_eq!((bind.parameter_format_codes, bind.result_column_format_codes), (vec![1], vec![]));
    assert_eq!(bind.parameters, [Some(Bytes::from_static(b"ab")), None]);
    for n in 0..body.len() {
        assert!(matches!(refused(b'B', &body[..n]), MalformedMessage::Body(_)), "cut at {n}");
    }
    assert_eq!(
        refused(b'B', b"\0\0\0\0\0\x01\xff\xff\xff\xfe\0\0"),
        MalformedMessage::Body("a parameter of negative length")
    );
}

#[test]
fn text_must_be_utf8() {
    assert_eq!(refused(b'Q', b"SELECT '\xc3\x28'\0"), MalformedMessage::NotUtf8("0xc3".into()));
    assert_eq!(refused(b'Q', b"SELECT 1"), MalformedMessage::Body("a string without its end"));
    assert_eq!(refused(b'Q', b"a\0b"), MalformedMessage::Body("bytes are left over"));
}

#[test]
fn what_the_decoders_would_take_is_refused() {
    assert!(matches!(refused(b'D', b"Xname\0"), MalformedMessage::Body(_)));
    assert!(matches!(refused(b'S', b"more"), MalformedMessage::Body(_)));
}

#[test]
fn a_function_call_is_read() {
    let read = |body: &[u8]| Frame(BytesMut::from(&[&b"F\0\0\0\0"[..], body].concat()[..])).function_call();
    let arguments = vec![Some(Bytes::from_static(b"a")), None];
    let call = FunctionCall { function: 7, formats: vec![1], arguments, result_format: 1 };
    assert_eq!(read(b"\0\0\0\x07\0\x01\0\x01\0\x02\0\0\0\x01a\xff\xff\xff\xff\0\x01"), Ok(call));
    assert!(read(b"\0\0\0\x07\0\0\xff\xff").is_err());
}

fn open(body: &[u8]) -> Result<PgWireFrontendMessage, BadStartup> {
    let length = (body.len() as u32 + 4).to_be_bytes();
    opening(&mut BytesMut::from(&[&length[..], body].concat()[..])).map(|packet| packet.expect("it is whole"))
}

#[test]
fn a_startup_message_is_read() {
    let Ok(PgWireFrontendMessage::Startup(hello)) = open(b"\0\x03\0\0user\0ann\0_pq_.x\x001\0\0") else { panic!() };
    let parameter = |name: &str| hello.parameters.get(name).map(String::as_str);
    assert_eq!((hello.protocol_number_minor, parameter("user"), parameter("database")), (0, Some("ann"), None));
    assert_eq!(parameter("_pq_.x"), Some("1"));
}

#[test]
fn the_other_openings_are_read() {
    use pgwire::messages::SslNegotiationMetaMessage::{PostgresGss, PostgresSsl};
    let code = |code: i32| open(&code.to_be_bytes());
    let ssl = code(SslRequest::BODY_MAGIC_NUMBER);
    let gss = code(GssEncRequest::BODY_MAGIC_NUMBER);
    assert!(matches!(ssl, Ok(PgWireFrontendMessage::SslNegotiation(PostgresSsl(_)))));
    assert!(matches!(gss, Ok(PgWireFrontendMessage::SslNegotiation(PostgresGss(_)))));
    let cancel = [&80_877_102u32.to_be_bytes()[..], b"\0\0\0\x07secr"].concat();
    let Ok(PgWireFrontendMessage::CancelRequest(cancel)) = open(&cancel) else { panic!("a key of 3.0") };
    assert_eq!((cancel.pid, cancel.secret_key), (7, SecretKey::Bytes(Bytes::from_static(b"secr"))));
}

#[test]
fn wrong_packets_say_why() {
    let refused = |body: &[u8]| open(body).expect_err("it makes no sense");
    assert_eq!(refused(b"\0\x02\0\0user\0ann\0\0"), BadStartup::Version(2, 0));
    assert_eq!(refused(b"\0\x03\0\0user\0ann\0"), BadStartup::Layout);
    assert_eq!(refused(b"\0\x03\0\0user\0ann\0\0x"), BadStartup::Layout);
    assert!(matches!(refused(b"\0\x03\0\0user\0\xff\0\0"), BadStartup::Text(_)));
    assert_eq!(refused(&[&SslRequest::BODY_MAGIC_NUMBER.to_be_bytes()[..], b"more"].concat()), BadStartup::Length);
    assert_eq!(refused(&[&80_877_102u32.to_be_bytes()[..], b"\0\0\0\x07"].concat()), BadStartup::Length);
    let cut = |bytes: &[u8]| opening(&mut BytesMut::from(bytes)).map(|packet| packet.is_some());
    assert_eq!(cut(b"GET / HTTP/1.1\r\n"), Err(BadStartup::Length));
    assert_eq!(cut(b"PROXY UNKNOWN\r\n"), Err(BadStartup::ProxyHeader));
    assert_eq!(cut(b"\r\n\r\n\0\r\nQUIT\n"), Err(BadStartup::ProxyHeader));
    assert_eq!(cut(b"\0\0\0\x07"), Err(BadStartup::Length));
    assert_eq!(cut(b"\0\0\0\x08\0"), Ok(false));
}

proptest::proptest! {
    #[test]
    fn no_bytes_panic(bytes: Vec<u8>) {
        let mut buffer = BytesMut::from(&bytes[..]);
        while let Ok(Some(frame)) = Frame::cut(&mut buffer) {
            let _ = frame.decode();
        }
        for kind in *b"QPBDECHSdcfFpX" {
            let _ = read(kind, &bytes);
        }
        let _ = open(&bytes);
        let _ = opening(&mut BytesMut::from(&bytes[..]));
    }
}

#[test]
fn an_execute_is_recognised_by_its_portal() {
    let round = b"D\0\0\0\x07Pp\0E\0\0\0\x0ap\0\0\0\0\0";
    for length in 0..=round.len() {
        assert_eq!(begins_with_execute(&round[..length], "p"), (length >= 15).then_some(true), "{length}");
    }
    assert_eq!(begins_with_execute(&round[8..], "p"), Some(true));
    for other in ["", "pq", "q"] {
        assert_eq!(begins_with_execute(round, other), Some(false));
    }
    assert_eq!(begins_with_execute(b"S", "p"), Some(false));
}
