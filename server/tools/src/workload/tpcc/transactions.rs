//! TPC-C's five transactions (clauses 2.4.2 to 2.8.2). Each of their statements is prepared, and takes one round trip.
//!
//! The statements fetch everything that a TPC-C terminal would display. To avoid deadlocks, all transactions lock rows
//! in the same order: warehouse, district, stock by item, and customers by district.

use parking_lot::Mutex;
use tokio_postgres::{
    Error, Row,
    types::{FromSql, ToSql},
};

use super::{
    super::{driver::Driver, session::TransactionAttempt},
    DISTRICTS,
    decimal::Cents,
    input::{Customer, CustomerKey, Input, NewOrder, OrderLine},
    report::Report,
};

/// A statement's name in the report, and its text.
type NamedStatement = (&'static str, &'static str);
type Params<'a> = [&'a (dyn ToSql + Sync)];

const WAREHOUSE_TAX: NamedStatement =
    ("new-order: select warehouse", "SELECT w_tax FROM tpcc_warehouse WHERE w_id = $1");
const NEXT_ORDER_ID: NamedStatement = (
    "new-order: update district",
    "UPDATE tpcc_district SET d_next_o_id = d_next_o_id + 1 WHERE d_w_id = $1 AND d_id = $2 RETURNING d_next_o_id - 1, d_tax",
);
const CUSTOMER_DISCOUNT: NamedStatement = (
    "new-order: select customer",
    "SELECT c_discount, c_last, c_credit FROM tpcc_customer WHERE c_w_id = $1 AND c_d_id = $2 AND c_id = $3",
);
const INSERT_ORDER: NamedStatement =
    ("new-order: insert order", "INSERT INTO tpcc_order VALUES ($1, $2, $3, $4, localtimestamp, NULL, $5, $6)");
const INSERT_NEW_ORDER: NamedStatement =
    ("new-order: insert new order", "INSERT INTO tpcc_new_order VALUES ($1, $2, $3)");
const ITEM: NamedStatement =
    ("new-order: select item", "SELECT i_price, i_name, i_data FROM tpcc_item WHERE i_id = $1");
const TAKE_STOCK: NamedStatement = (
    "new-order: update stock",
    "UPDATE tpcc_stock SET s_quantity = s_quantity - $3 + CASE WHEN s_quantity - $3 >= 10 THEN 0 ELSE 91 END, \
     s_ytd = s_ytd + $3, s_order_cnt = s_order_cnt + 1, s_remote_cnt = s_remote_cnt + $4 WHERE s_w_id = $1 AND s_i_id = $2 \
     RETURNING s_dist_01, s_dist_02, s_dist_03, s_dist_04, s_dist_05, s_dist_06, s_dist_07, s_dist_08, s_dist_09, s_dist_10, \
     s_quantity, s_data",
);
const INSERT_LINE: NamedStatement =
    ("new-order: insert line", "INSERT INTO tpcc_order_line VALUES ($1, $2, $3, $4, $5, $6, NULL, $7, $8, $9)");

const PAY_WAREHOUSE: NamedStatement = (
    "payment: update warehouse",
    "UPDATE tpcc_warehouse SET w_ytd = w_ytd + $2 WHERE w_id = $1 RETURNING w_name, w_street_1, w_street_2, w_city, w_state, w_zip",
);
const PAY_DISTRICT: NamedStatement = (
    "payment: update district",
    "UPDATE tpcc_district SET d_ytd = d_ytd + $3 WHERE d_w_id = $1 AND d_id = $2 \
     RETURNING d_name, d_street_1, d_street_2, d_city, d_state, d_zip",
);
const CUSTOMERS_BY_NAME: NamedStatement = (
    "select customers by name",
    "SELECT c_id FROM tpcc_customer WHERE c_w_id = $1 AND c_d_id = $2 AND c_last = $3 ORDER BY c_first",
);
const PAY_CUSTOMER: NamedStatement = (
    "payment: update customer",
    "UPDATE tpcc_customer SET c_balance = c_balance - $4, c_ytd_payment = c_ytd_payment + $4, c_payment_cnt = c_payment_cnt + 1 \
     WHERE c_w_id = $1 AND c_d_id = $2 AND c_id = $3 RETURNING c_credit, c_first, c_middle, c_last, c_street_1, c_street_2, \
     c_city, c_state, c_zip, c_phone, c_since, c_credit_lim, c_discount, c_balance",
);
const NOTE_BAD_CREDIT: NamedStatement = (
    "payment: update bad credit",
    "UPDATE tpcc_customer SET c_data = left($4 || c_data, 500) WHERE c_w_id = $1 AND c_d_id = $2 AND c_id = $3 \
     RETURNING left(c_data, 200)",
);
const INSERT_HISTORY: NamedStatement =
    ("payment: insert history", "INSERT INTO tpcc_history VALUES ($1, $2, $3, $4, $5, localtimestamp, $6, $7)");

const CUSTOMER_BALANCE: NamedStatement = (
    "order-status: select customer",
    "SELECT c_balance, c_first, c_middle, c_last FROM tpcc_customer WHERE c_w_id = $1 AND c_d_id = $2 AND c_id = $3",
);
const LAST_ORDER: NamedStatement = (
    "order-status: select last order",
    "SELECT o_id, o_ol_cnt, o_entry_d, o_carrier_id FROM tpcc_order WHERE o_w_id = $1 AND o_d_id = $2 AND o_c_id = $3 \
     ORDER BY o_id DESC LIMIT 1",
);
const ORDER_LINES: NamedStatement = (
    "order-status: select lines",
    "SELECT ol_i_id, ol_supply_w_id, ol_quantity, ol_amount, ol_delivery_d FROM tpcc_order_line \
     WHERE ol_w_id = $1 AND ol_d_id = $2 AND ol_o_id = $3",
);

const OLDEST_NEW_ORDER: NamedStatement = (
    "delivery: select oldest new order",
    "SELECT no_o_id FROM tpcc_new_order WHERE no_w_id = $1 AND no_d_id = $2 ORDER BY no_o_id LIMIT 1 FOR UPDATE",
);
const DELETE_NEW_ORDER: NamedStatement =
    ("delivery: delete new order", "DELETE FROM tpcc_new_order WHERE no_w_id = $1 AND no_d_id = $2 AND no_o_id = $3");
const SET_CARRIER: NamedStatement = (
    "delivery: update order",
    "UPDATE tpcc_order SET o_carrier_id = $4 WHERE o_w_id = $1 AND o_d_id = $2 AND o_id = $3 RETURNING o_c_id",
);
const DELIVER_LINES: NamedStatement = (
    "delivery: update lines",
    "UPDATE tpcc_order_line SET ol_delivery_d = localtimestamp WHERE ol_w_id = $1 AND ol_d_id = $2 AND ol_o_id = $3 \
     RETURNING ol_amount",
);
const CHARGE_CUSTOMER: NamedStatement = (
    "delivery: update customer",
    "UPDATE tpcc_customer SET c_balance = c_balance + $4, c_delivery_cnt = c_delivery_cnt + 1 \
     WHERE c_w_id = $1 AND c_d_id = $2 AND c_id = $3",
);

const DISTRICT_ORDER_ID: NamedStatement =
    ("stock-level: select district", "SELECT d_next_o_id FROM tpcc_district WHERE d_w_id = $1 AND d_id = $2");
const LOW_STOCK: NamedStatement = (
    "stock-level: count low stock",
    "SELECT count(DISTINCT s_i_id) FROM tpcc_order_line JOIN tpcc_stock ON s_w_id = ol_w_id AND s_i_id = ol_i_id \
     WHERE ol_w_id = $1 AND ol_d_id = $2 AND ol_o_id < $3 AND ol_o_id >= $3 - 20 AND s_quantity < $4",
);

/// Why a transaction did not complete.
pub(super) enum Failure {
    /// An error of the server or of the connection.
    Server(Error),
    /// An answer that a consistent database cannot give.
    WrongAnswer(String),
}

/// How a transaction completed.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Completion {
    Commit,
    /// A New-Order was rolled back as planned, because it named a nonexistent item (clause 2.4.2.3).
    Rollback,
}

fn column<'a, T: FromSql<'a>>(row: &'a Row, at: usize) -> Result<T, Failure> {
    row.try_get(at).map_err(|error| Failure::WrongAnswer(format!("{:#}", anyhow::Error::from(error))))
}

/// One attempt at a transaction, whose statements are timed.
pub(super) struct Transaction<'a> {
    pub(super) attempt: TransactionAttempt<'a>,
    pub(super) driver: &'a Driver,
    pub(super) report: &'a Mutex<Report>,
    /// The terminal's home warehouse.
    pub(super) warehouse: i32,
}

impl Transaction<'_> {
    /// Runs the transaction from BEGIN to COMMIT or ROLLBACK. After a failure the transaction may still be open.
    pub(super) async fn run(&mut self, input: &Input) -> Result<Completion, Failure> {
        let read_only = matches!(input, Input::OrderStatus(_) | Input::StockLevel { .. });
        let began = self.driver.elapsed();
        self.attempt.begin(read_only).await.map_err(Failure::Server)?;
        self.report.lock().record_statement("begin", self.driver.elapsed() - began);

        let commit = match input {
            Input::NewOrder(order) => {
                if self.new_order(order).await? == Completion::Rollback {
                    self.attempt.rollback().await.map_err(Failure::Server)?;
                    return Ok(Completion::Rollback);
                }
                "new-order: commit"
            }
            Input::Payment { district, customer, amount } => {
                self.payment(*district, customer, *amount).await.map(|()| "payment: commit")?
            }
            Input::OrderStatus(customer) => self.order_status(customer).await.map(|()| "order-status: commit")?,
            Input::Delivery { carrier } => self.delivery(*carrier).await.map(|()| "delivery: commit")?,
            Input::StockLevel { district, threshold } => {
                self.stock_level(*district, *threshold).await.map(|()| "stock-level: commit")?
            }
        };

        let began = self.driver.elapsed();
        self.attempt.commit().await.map_err(Failure::Server)?;
        self.report.lock().record_statement(commit, self.driver.elapsed() - began);
        Ok(Completion::Commit)
    }

    async fn query(&self, (name, sql): NamedStatement, values: &Params<'_>) -> Result<Vec<Row>, Failure> {
        let began = self.driver.elapsed();
        let rows = self.attempt.query(sql, values).await.map_err(Failure::Server)?;
        self.report.lock().record_statement(name, self.driver.elapsed() - began);
        Ok(rows)
    }

    /// Runs a statement and returns its row. Fails with `WrongAnswer` unless there is exactly one.
    async fn query_one(&self, statement: NamedStatement, values: &Params<'_>) -> Result<Row, Failure> {
        let [row] = self.query(statement, values).await?.try_into().map_err(|rows: Vec<Row>| {
            Failure::WrongAnswer(format!("\"{}\" has {} rows for {values:?}", statement.0, rows.len()))
        })?;
        Ok(row)
    }

    async fn new_order(&self, order: &NewOrder) -> Result<Completion, Failure> {
        let w = &self.warehouse;
        let d = &order.district;
        self.query_one(WAREHOUSE_TAX, &[w]).await?;
        let id: i32 = column(&self.query_one(NEXT_ORDER_ID, &[w, d]).await?, 0)?;
        self.query_one(CUSTOMER_DISCOUNT, &[w, d, &order.customer]).await?;

        let all_local = i32::from(order.lines.iter().all(|line| line.supply_warehouse == *w));
        self.query(INSERT_ORDER, &[w, d, &id, &order.customer, &(order.lines.len() as i32), &all_local]).await?;
        self.query(INSERT_NEW_ORDER, &[w, d, &id]).await?;

        for (index, OrderLine { item, supply_warehouse: supplier, quantity }) in order.lines.iter().enumerate() {
            let price: Cents = match self.query(ITEM, &[item]).await?.first() {
                Some(row) => column(row, 0)?,
                None if order.has_unused_item && index + 1 == order.lines.len() => return Ok(Completion::Rollback),
                None => return Err(Failure::WrongAnswer(format!("item {item} is missing"))),
            };

            let stock = self.query_one(TAKE_STOCK, &[supplier, item, quantity, &i32::from(supplier != w)]).await?;
            let info: &str = column(&stock, *d as usize - 1)?;
            let number = index as i32 + 1;
            let amount = Cents(price.0 * *quantity as u64);
            self.query(INSERT_LINE, &[w, d, &id, &number, item, supplier, quantity, &amount, &info]).await?;
        }

        Ok(Completion::Commit)
    }

    /// Returns the customer's id. A lookup by last name picks the middle match, ordered by first name (clause 2.5.2.2).
    async fn customer_id(&self, customer: &Customer) -> Result<i32, Failure> {
        let name = match &customer.key {
            CustomerKey::Id(id) => return Ok(*id),
            CustomerKey::LastName(name) => name,
        };
        let w = &customer.warehouse;
        let d = &customer.district;
        let rows = self.query(CUSTOMERS_BY_NAME, &[w, d, name]).await?;
        let middle = rows.get(rows.len().saturating_sub(1) / 2);
        column(middle.ok_or_else(|| Failure::WrongAnswer(format!("district ({w}, {d}) has no customer {name}")))?, 0)
    }

    async fn payment(&self, district: i32, customer: &Customer, amount: Cents) -> Result<(), Failure> {
        let w = &self.warehouse;
        let d = &district;
        let c_w = &customer.warehouse;
        let c_d = &customer.district;

        let warehouse_name: String = column(&self.query_one(PAY_WAREHOUSE, &[w, &amount]).await?, 0)?;
        let district_name: String = column(&self.query_one(PAY_DISTRICT, &[w, d, &amount]).await?, 0)?;

        let id = self.customer_id(customer).await?;
        let credit: String = column(&self.query_one(PAY_CUSTOMER, &[c_w, c_d, &id, &amount]).await?, 0)?;
        if credit == "BC" {
            self.query_one(NOTE_BAD_CREDIT, &[c_w, c_d, &id, &format!("{id} {c_d} {c_w} {d} {w} {amount} ")]).await?;
        }

        let data = format!("{warehouse_name}    {district_name}");
        self.query(INSERT_HISTORY, &[c_w, c_d, &id, w, d, &amount, &data]).await.map(drop)
    }

    async fn order_status(&self, customer: &Customer) -> Result<(), Failure> {
        let w = &customer.warehouse;
        let d = &customer.district;
        let id = self.customer_id(customer).await?;
        self.query_one(CUSTOMER_BALANCE, &[w, d, &id]).await?;
        let last = self.query_one(LAST_ORDER, &[w, d, &id]).await?;
        let order: i32 = column(&last, 0)?;
        let count: i32 = column(&last, 1)?;
        match self.query(ORDER_LINES, &[w, d, &order]).await?.len() {
            lines if lines == count as usize => Ok(()),
            lines => Err(Failure::WrongAnswer(format!("order ({w}, {d}, {order}) has {lines} of its {count} lines"))),
        }
    }

    /// Delivers the oldest order of each district that has one.
    async fn delivery(&self, carrier: i32) -> Result<(), Failure> {
        let w = &self.warehouse;
        for d in 1..=DISTRICTS {
            let Some(oldest) = self.query(OLDEST_NEW_ORDER, &[w, &d]).await?.pop() else { continue };
            let order: i32 = column(&oldest, 0)?;
            self.query(DELETE_NEW_ORDER, &[w, &d, &order]).await?;
            let customer: i32 = column(&self.query_one(SET_CARRIER, &[w, &d, &order, &carrier]).await?, 0)?;

            let mut total = Cents(0);
            for line in self.query(DELIVER_LINES, &[w, &d, &order]).await? {
                total.0 = total.0.saturating_add(column::<Cents>(&line, 0)?.0);
            }
            self.query(CHARGE_CUSTOMER, &[w, &d, &customer, &total]).await?;
        }
        Ok(())
    }

    async fn stock_level(&self, district: i32, threshold: i32) -> Result<(), Failure> {
        let next_order: i32 = column(&self.query_one(DISTRICT_ORDER_ID, &[&self.warehouse, &district]).await?, 0)?;
        self.query_one(LOW_STOCK, &[&self.warehouse, &district, &next_order, &threshold]).await.map(drop)
    }
}
