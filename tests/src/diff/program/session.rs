//! A minimal wire protocol client. tokio-postgres does not suffice: it hides command tags, and it loses its connection
//! if COPY FROM fails before any data is sent.

use anyhow::{Context as _, Result, anyhow, ensure};
use bytes::BytesMut;
use postgres_protocol::{
    IsNull,
    message::{
        backend::{ErrorResponseBody, Message},
        frontend,
    },
};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
    sync::Mutex,
};
use tokio_postgres::{Config, fallible_iterator::FallibleIterator, types::Type};

use super::step::Action;
use crate::diff::answer::Answer;

/// A connection on which one session of a test program runs its statements.
pub struct Session {
    /// The session's backend process id.
    pub pid: i32,
    connection: Mutex<Connection>,
}

impl Session {
    /// Connects as postgres over loopback, with the port, database and options of `config`.
    pub async fn connect(config: &Config) -> Result<Session> {
        let stream = TcpStream::connect(("127.0.0.1", *config.get_ports().first().context("a port")?)).await?;
        stream.set_nodelay(true)?;
        let mut connection =
            Connection { stream, input: BytesMut::new(), output: BytesMut::new(), pid: 0, prepared: Vec::new() };
        let database = config.get_dbname().context("a database")?;
        let options = config.get_options().unwrap_or_default();
        frontend::startup_message(
            [("user", "postgres"), ("database", database), ("options", options)],
            &mut connection.output,
        )?;
        connection.exchange("").await?;
        Ok(Session { pid: connection.pid, connection: Mutex::new(connection) })
    }

    /// Resets the session with DISCARD ALL. Returns whether it now behaves like a new session, and so can be reused.
    pub async fn discard(&self) -> bool {
        self.connection.lock().await.prepared.clear();
        // DISCARD keeps the session's temporary schema. Such a session cannot be reused, because in a new session the
        // first temporary table creates that schema and so changes the search path.
        matches!(self.query("DISCARD ALL").await, Answer::Rows(..))
            && matches!(self.query("SELECT 1 WHERE pg_my_temp_schema() <> 0").await, Answer::Rows(_, rows) if rows.is_empty())
    }

    /// Runs a statement by the simple protocol.
    pub async fn query(&self, sql: &str) -> Answer {
        self.send(sql, &Action::Simple).await
    }

    /// Runs a statement. On success, returns [`Answer::Rows`] with the rows sorted, and with the command tag after the
    /// column names.
    pub async fn send(&self, sql: &str, action: &Action) -> Answer {
        self.connection.lock().await.send(sql, action).await.unwrap_or_else(|error| Answer::Lost(format!("{error:#}")))
    }
}

struct Connection {
    stream: TcpStream,
    input: BytesMut,
    output: BytesMut,
    pid: i32,
    /// The texts of the prepared statements. A statement's name is its position here.
    prepared: Vec<String>,
}

impl Connection {
    async fn send(&mut self, sql: &str, action: &Action) -> Result<Answer> {
        let Action::Bind(value) = action else {
            frontend::query(sql, &mut self.output)?;
            return self.exchange(if let Action::Copy(data) = action { data } else { "" }).await;
        };

        let position = self.prepared.iter().position(|candidate| candidate == sql);
        let name = position.unwrap_or(self.prepared.len()).to_string();
        if position.is_none() {
            frontend::parse(&name, sql, [Type::INT4.oid()], &mut self.output)?;
            frontend::sync(&mut self.output);
            if let error @ Answer::Refused(..) = self.exchange("").await? {
                return Ok(error);
            }
            self.prepared.push(sql.to_owned());
        }

        let encode = |value: &i32, out: &mut BytesMut| {
            out.extend_from_slice(value.to_string().as_bytes());
            Ok(IsNull::No)
        };
        frontend::bind("", &name, [0], [value], encode, [0], &mut self.output)
            .map_err(|_| anyhow!("Bind is too long"))?;
        frontend::describe(b'P', "", &mut self.output)?;
        frontend::execute("", 0, &mut self.output)?;
        frontend::sync(&mut self.output);
        self.exchange("").await
    }

    /// Sends the buffered messages, and reads up to ReadyForQuery.
    async fn exchange(&mut self, copy_data: &str) -> Result<Answer> {
        let mut header = Vec::new();
        let mut rows = Vec::<Vec<_>>::new();
        let mut error = None;
        loop {
            self.stream.write_all_buf(&mut self.output).await?;
            match Message::parse(&mut self.input)? {
                None => ensure!(self.stream.read_buf(&mut self.input).await? > 0, "closed after {error:?}"),
                Some(Message::BackendKeyData(body)) => self.pid = body.process_id(),
                Some(Message::RowDescription(body)) => {
                    header = body.fields().map(|field| Ok(field.name().to_owned())).collect()?
                }
                Some(Message::DataRow(body)) => {
                    let text =
                        |range: std::ops::Range<usize>| String::from_utf8_lossy(&body.buffer()[range]).into_owned();
                    rows.push(body.ranges().map(|range| Ok(range.map(text))).collect()?);
                }
                Some(Message::CommandComplete(body)) => header.push(body.tag()?.to_owned()),
                Some(Message::CopyInResponse(_)) => {
                    frontend::CopyData::new((copy_data.replace(';', "\n") + "\n").as_bytes())?.write(&mut self.output);
                    frontend::copy_done(&mut self.output);
                }
                Some(Message::ErrorResponse(body)) => {
                    error = Some(Answer::Refused(error_field(&body, b'C')?, error_field(&body, b'M')?))
                }
                Some(Message::ReadyForQuery(_)) => break,
                Some(_) => {}
            }
        }

        rows.sort();
        Ok(error.unwrap_or(Answer::Rows(header, rows)))
    }
}

fn error_field(error: &ErrorResponseBody, code: u8) -> Result<String> {
    let field = error.fields().find(|field| Ok(field.type_() == code))?.context("an error lacks a field")?;
    Ok(String::from_utf8_lossy(field.value_bytes()).into_owned())
}
