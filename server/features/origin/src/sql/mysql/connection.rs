//! The one client for MySQL and MariaDB, which serves loads, the catalog and the binary log.
//!
//! The answer to a query is a series of results, or ends at an error. A result is an OK packet, or a number of columns, their
//! definitions, an EOF packet, the rows and another EOF packet. Its last packet says whether a result follows. If a caller stops
//! reading, also by dropping a future, the connection refuses further commands.
//!
//! `mysql_async` cannot take its place: it accepts no TLS configuration, and lacks `sha256_password` and TLS on Unix sockets.

use super::address::{MySqlAddress, MySqlHost};
use super::login::log_in;
use super::wire::{PACKET_BYTES_MAX, PacketWire, parse, serialized};
use crate::sql::failures::{Refusal, SqlError};
use crate::sql::socket::SocketAddress;
use futures_util::FutureExt;
use mysql_common::constants::{CapabilityFlags, Command, StatusFlags};
use mysql_common::io::ReadMysqlExt;
use mysql_common::packets::{
    Column, ComStmtClose, ComStmtExecuteRequestBuilder, CommonOkPacket, OkPacketDeserializer, StmtPacket,
};
use mysql_common::proto::{Binary, Text};
use mysql_common::row::{Row, RowDeserializer};
use mysql_common::value::{ServerSide, Value};
use std::collections::VecDeque;
use std::sync::Arc;

pub(in crate::sql) struct MySqlConnection {
    wire: PacketWire,
    /// The way to the same server, and its id for this connection.
    route: (Arc<MySqlHost>, SocketAddress),
    pub(super) id: u32,
    /// The code of the command whose answer has not ended.
    command: Option<u8>,
    /// Those of the result whose rows are arriving.
    columns: Option<Arc<[Column]>>,
    /// With their texts. The least recently used one is first.
    prepared: VecDeque<(String, StmtPacket)>,
    prepared_max: usize,
}

impl MySqlConnection {
    pub(in crate::sql) async fn open(address: &MySqlAddress) -> Result<MySqlConnection, SqlError> {
        let attempt = async |host: &Arc<MySqlHost>| MySqlConnection::open_host(address, host, &host.socket).await;
        // The state of a handshake is too large for the future of every load.
        let mut connection = Box::pin(address.hosts.connect(attempt)).await?;
        connection.apply_settings(address).await?;
        Ok(connection)
    }

    async fn apply_settings(&mut self, address: &MySqlAddress) -> Result<(), SqlError> {
        for statement in &address.settings {
            self.rows(statement).await?;
        }
        Ok(())
    }

    /// Makes the session like a new one.
    pub(super) async fn reset(&mut self, address: &MySqlAddress) -> Result<(), SqlError> {
        self.start(&[Command::COM_RESET_CONNECTION as u8]).await?;
        match self.next_row().await {
            Ok(_) => self.prepared.clear(),
            // A proxy may not know the command.
            Err(SqlError::Refused(_)) => {}
            Err(error) => return Err(error),
        }
        self.apply_settings(address).await
    }

    /// Opens another connection in the same way, without any settings.
    pub(super) async fn open_another(&mut self, address: &MySqlAddress) -> Result<MySqlConnection, SqlError> {
        let (host, peer) = &self.route;
        MySqlConnection::open_host(address, host, peer).await
    }

    async fn open_host(
        address: &MySqlAddress,
        host: &Arc<MySqlHost>,
        target: &SocketAddress,
    ) -> Result<MySqlConnection, SqlError> {
        let (socket, peer) = target.open().await?;
        let (wire, id) = log_in(socket, address, host).await?;
        Ok(MySqlConnection {
            wire,
            route: (host.clone(), peer),
            id,
            command: None,
            columns: None,
            prepared: VecDeque::new(),
            prepared_max: address.prepared_max,
        })
    }

    /// Whether the last answer has ended.
    pub(super) fn is_idle(&self) -> bool {
        self.command.is_none()
    }

    /// Reads until the server has ended the statement, or the connection fails.
    pub(super) async fn drain(&mut self) {
        // The answer to a preparation is not a result.
        if self.command == Some(Command::COM_STMT_PREPARE as u8) {
            let _ = self.wire.receive().await;
            return;
        }
        while let Ok(Some(_)) = self.next_row().await {}
    }

    /// Makes longer rows of the running statement an error, before they are received.
    pub(super) fn limit_rows(&mut self, bytes_max: usize) {
        self.wire.codec.max_allowed_packet = bytes_max.min(PACKET_BYTES_MAX as usize);
    }

    /// The rows of statements without parameters. All values are text.
    pub(in crate::sql) async fn rows(&mut self, text: &str) -> Result<Vec<Row>, SqlError> {
        self.start(&[&[Command::COM_QUERY as u8], text.as_bytes()].concat()).await?;
        let mut rows = Vec::new();
        while let Some(row) = self.next_row().await? {
            rows.push(row);
        }
        Ok(rows)
    }

    /// Runs a statement, whose rows [`MySqlConnection::next_row`] reads.
    pub(super) async fn execute(&mut self, text: &str, values: &[Value]) -> Result<(), SqlError> {
        let known = self.prepared.iter().rposition(|it| it.0 == text).and_then(|at| self.prepared.remove(at));
        let (text, statement) = match known {
            Some(known) => known,
            None => (text.to_owned(), self.prepare(text).await?.0),
        };
        if self.prepared.len() >= self.prepared_max
            && let Some((_, oldest)) = self.prepared.pop_front()
        {
            self.deallocate(&oldest).await?;
        }
        self.prepared.push_back((text, statement.clone()));
        let message = match ComStmtExecuteRequestBuilder::new(statement.statement_id()).build(values) {
            _ if values.len() != usize::from(statement.num_params()) => "write each placeholder as {name}, unquoted",
            (_, true) => "the parameters exceed 16 MB",
            (request, false) => return self.start(&serialized(&request)).await,
        };
        Err(SqlError::Refused(Refusal { code: "42000".to_owned(), message: message.to_owned(), ..Refusal::default() }))
    }

    /// Also returns the columns that the statement has now.
    pub(super) async fn prepare(&mut self, text: &str) -> Result<(StmtPacket, Vec<Column>), SqlError> {
        self.start(&[&[Command::COM_STMT_PREPARE as u8], text.as_bytes()].concat()).await?;
        let statement: StmtPacket = parse(&self.receive().await?, ())?;
        self.definitions(statement.num_params()).await?;
        let columns = self.definitions(statement.num_columns()).await?;
        self.command = None;
        Ok((statement, columns))
    }

    pub(super) async fn deallocate(&mut self, statement: &StmtPacket) -> Result<(), SqlError> {
        self.start(&serialized(&ComStmtClose::new(statement.statement_id()))).await?;
        // The server does not answer.
        self.command = None;
        Ok(())
    }

    pub(in crate::sql) async fn start(&mut self, command: &[u8]) -> Result<(), SqlError> {
        if self.command.is_some() {
            return Err(SqlError::Connection("an earlier query has not ended".to_owned()));
        }
        self.command = command.first().copied();
        self.columns = None;
        self.limit_rows(usize::MAX);
        self.wire.codec.reset_seq_id();
        Ok(self.wire.send(command).await?)
    }

    /// The next row of any result. `CALL` has several.
    pub(in crate::sql) async fn next_row(&mut self) -> Result<Option<Row>, SqlError> {
        while let Some(command) = self.command {
            let packet = self.receive().await?;
            let status = match (self.columns.clone(), &packet[..]) {
                (Some(_), [0xfe, _, _, low, high]) => StatusFlags::from_bits_retain(u16::from_le_bytes([*low, *high])),
                (Some(columns), row) if command == Command::COM_QUERY as u8 => {
                    return Ok(Some(parse::<RowDeserializer<ServerSide, Text>>(row, columns)?.into()));
                }
                (Some(columns), row) => {
                    return Ok(Some(parse::<RowDeserializer<ServerSide, Binary>>(row, columns)?.into()));
                }
                (None, [0, ..]) => {
                    let ok: OkPacketDeserializer<'_, CommonOkPacket> = parse(&packet, CapabilityFlags::empty())?;
                    ok.into_inner().status_flags()
                }
                (None, mut count) => {
                    let count = u16::try_from(count.read_lenenc_int()?).map_err(std::io::Error::other)?;
                    self.columns = Some(self.definitions(count).await?.into());
                    continue;
                }
            };
            self.columns = None;
            self.command = status.contains(StatusFlags::SERVER_MORE_RESULTS_EXISTS).then_some(command);
        }
        Ok(None)
    }

    /// The next packet of the answer. Dropping the future loses nothing.
    pub(in crate::sql) async fn receive(&mut self) -> Result<Vec<u8>, SqlError> {
        let packet = self.wire.receive().await;
        if matches!(packet, Err(SqlError::Refused(_))) {
            self.command = None;
        }
        packet
    }

    /// Reads the definitions of columns or parameters, and the EOF packet behind them.
    async fn definitions(&mut self, count: u16) -> Result<Vec<Column>, SqlError> {
        let mut columns = Vec::new();
        for _ in 0..count {
            columns.push(parse(&self.receive().await?, ())?);
        }
        if count > 0 {
            self.receive().await?;
        }
        Ok(columns)
    }
}

impl Drop for MySqlConnection {
    /// Says goodbye, so that the server logs no aborted connection.
    fn drop(&mut self) {
        let _ = self.start(&[Command::COM_QUIT as u8]).now_or_never();
    }
}
