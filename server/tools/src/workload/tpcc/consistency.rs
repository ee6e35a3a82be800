//! TPC-C's consistency conditions (clause 3.3.2 of the specification), each as a query for the rows that violate it.

use anyhow::{Context, ensure};

use super::{super::session::Session, DISTRICTS, Scale};

/// A SQL fragment that joins each customer with the total amount of their delivered orders, as the column `delivered`.
const JOIN_DELIVERED: &str = "LEFT JOIN (SELECT o_w_id, o_d_id, o_c_id, sum(ol_amount) AS delivered FROM tpcc_order \
    JOIN tpcc_order_line ON ol_w_id = o_w_id AND ol_d_id = o_d_id AND ol_o_id = o_id WHERE ol_delivery_d IS NOT NULL \
    GROUP BY 1, 2, 3) l ON o_w_id = c_w_id AND o_d_id = c_d_id AND o_c_id = c_id";
/// A SQL fragment that joins each district with aggregates of its orders.
const JOIN_ORDERS: &str = "LEFT JOIN (SELECT o_w_id, o_d_id, count(*) AS orders, max(o_id) AS last_order, \
    sum(o_ol_cnt) AS announced FROM tpcc_order GROUP BY 1, 2) o ON o_w_id = d_w_id AND o_d_id = d_id";
/// A SQL fragment that joins each district with aggregates of its new (undelivered) orders.
const JOIN_NEW_ORDERS: &str = "LEFT JOIN (SELECT no_w_id, no_d_id, count(*) AS new_orders, min(no_o_id) AS first_new, \
    max(no_o_id) AS last_new FROM tpcc_new_order GROUP BY 1, 2) n ON no_w_id = d_w_id AND no_d_id = d_id";

struct Condition {
    /// The consistency condition's number in the TPC-C specification, and a short description.
    name: &'static str,
    /// The key columns by which the report identifies a row that violates the condition.
    key_columns: &'static str,
    /// The FROM and WHERE clauses that select the violating rows.
    violations_sql: String,
}

fn condition(name: &'static str, key: &'static str, violations: impl Into<String>) -> Condition {
    Condition { name, key_columns: key, violations_sql: violations.into() }
}

/// Returns TPC-C's consistency conditions 1 to 7.
fn conditions_1_to_7() -> [Condition; 7] {
    [
        condition(
            "condition 1: a warehouse's takings are those of its districts",
            "w_id",
            "tpcc_warehouse LEFT JOIN (SELECT d_w_id, sum(d_ytd) AS takings FROM tpcc_district GROUP BY 1) d ON d_w_id = w_id \
             WHERE w_ytd <> coalesce(takings, 0)",
        ),
        condition(
            "condition 2: a district's next order id follows its last order and its last new order",
            "d_w_id, d_id",
            format!(
                "tpcc_district {JOIN_ORDERS} {JOIN_NEW_ORDERS} \
                 WHERE d_next_o_id - 1 <> coalesce(last_order, 0) OR d_next_o_id - 1 <> last_new"
            ),
        ),
        condition(
            "condition 3: a district's new orders have no gap",
            "d_w_id, d_id",
            format!("tpcc_district {JOIN_NEW_ORDERS} WHERE last_new - first_new + 1 <> new_orders"),
        ),
        condition(
            "condition 4: a district has as many order lines as its orders say",
            "d_w_id, d_id",
            format!(
                "tpcc_district {JOIN_ORDERS} LEFT JOIN (SELECT ol_w_id, ol_d_id, count(*) AS lines FROM tpcc_order_line \
                 GROUP BY 1, 2) l ON ol_w_id = d_w_id AND ol_d_id = d_id WHERE coalesce(announced, 0) <> coalesce(lines, 0)"
            ),
        ),
        condition(
            "condition 5: an order has no carrier exactly if it is a new order",
            "o_w_id, o_d_id, o_id",
            "tpcc_order LEFT JOIN tpcc_new_order ON no_w_id = o_w_id AND no_d_id = o_d_id AND no_o_id = o_id \
             WHERE (o_carrier_id IS NULL) = (no_o_id IS NULL)",
        ),
        condition(
            "condition 6: an order has as many lines as it says",
            "o_w_id, o_d_id, o_id",
            "tpcc_order LEFT JOIN (SELECT ol_w_id, ol_d_id, ol_o_id, count(*) AS lines FROM tpcc_order_line GROUP BY 1, 2, 3) l \
             ON ol_w_id = o_w_id AND ol_d_id = o_d_id AND ol_o_id = o_id WHERE o_ol_cnt <> coalesce(lines, 0)",
        ),
        condition(
            "condition 7: a line has a delivery date exactly if its order has a carrier",
            "ol_w_id, ol_d_id, ol_o_id, ol_number",
            "tpcc_order_line JOIN tpcc_order ON o_w_id = ol_w_id AND o_d_id = ol_d_id AND o_id = ol_o_id \
             WHERE (ol_delivery_d IS NULL) <> (o_carrier_id IS NULL)",
        ),
    ]
}

/// Returns TPC-C's consistency conditions 8 to 12. As specified, condition 11 holds only until the first Delivery
/// transaction, so this version also counts the deliveries made since the load.
fn conditions_8_to_12(size: Scale) -> [Condition; 5] {
    [
        condition(
            "condition 8: a warehouse's takings are those of its history",
            "w_id",
            "tpcc_warehouse LEFT JOIN (SELECT h_w_id, sum(h_amount) AS paid FROM tpcc_history GROUP BY 1) h ON h_w_id = w_id \
             WHERE w_ytd <> coalesce(paid, 0)",
        ),
        condition(
            "condition 9: a district's takings are those of its history",
            "d_w_id, d_id",
            "tpcc_district LEFT JOIN (SELECT h_w_id, h_d_id, sum(h_amount) AS paid FROM tpcc_history GROUP BY 1, 2) h \
             ON h_w_id = d_w_id AND h_d_id = d_id WHERE d_ytd <> coalesce(paid, 0)",
        ),
        condition(
            "condition 10: a customer's balance is what was delivered less the payments of the history",
            "c_w_id, c_d_id, c_id",
            format!(
                "tpcc_customer {JOIN_DELIVERED} LEFT JOIN (SELECT h_c_w_id, h_c_d_id, h_c_id, sum(h_amount) AS paid \
                 FROM tpcc_history GROUP BY 1, 2, 3) h ON h_c_w_id = c_w_id AND h_c_d_id = c_d_id AND h_c_id = c_id \
                 WHERE c_balance <> coalesce(delivered, 0) - coalesce(paid, 0)"
            ),
        ),
        condition(
            "condition 11: a district's orders are new, were loaded as delivered, or count as a customer's delivery",
            "d_w_id, d_id",
            format!(
                "tpcc_district {JOIN_ORDERS} {JOIN_NEW_ORDERS} LEFT JOIN (SELECT c_w_id, c_d_id, sum(c_delivery_cnt) AS deliveries \
                 FROM tpcc_customer GROUP BY 1, 2) c ON c_w_id = d_w_id AND c_d_id = d_id \
                 WHERE coalesce(orders, 0) - coalesce(new_orders, 0) <> {} + coalesce(deliveries, 0)",
                size.delivered_orders()
            ),
        ),
        condition(
            "condition 12: a customer's balance and payments add up to what was delivered",
            "c_w_id, c_d_id, c_id",
            format!("tpcc_customer {JOIN_DELIVERED} WHERE c_balance + c_ytd_payment <> coalesce(delivered, 0)"),
        ),
    ]
}

/// Returns an extra check of the tables' row counts. TPC-C's own consistency conditions would also hold for empty
/// tables.
fn row_count_check(size: Scale) -> Condition {
    let [warehouses, items, customers, districts] =
        [size.warehouses, size.items, size.customers, DISTRICTS].map(i64::from);
    let tables = [
        ("item", items),
        ("warehouse", warehouses),
        ("stock", warehouses * items),
        ("district", warehouses * districts),
        ("customer", warehouses * districts * customers),
    ];

    let counts = tables
        .map(|(table, rows)| format!("SELECT 'tpcc_{table}' AS name, count(*) <> {rows} AS differs FROM tpcc_{table}"));
    let violations = format!("({}) t WHERE differs", counts.join(" UNION ALL "));
    condition("cardinalities: tables of a fixed size have the rows that were loaded", "name", violations)
}

/// Checks TPC-C's consistency conditions in one snapshot, and prints a line for each. Fails if any is violated.
pub(super) async fn check(session: &Session) -> anyhow::Result<()> {
    session.batch_execute("BEGIN ISOLATION LEVEL REPEATABLE READ READ ONLY").await?;
    let size = Scale::read(session).await?;

    let mut violated = 0;
    let conditions = conditions_1_to_7().into_iter().chain(conditions_8_to_12(size)).chain([row_count_check(size)]);
    for Condition { name, key_columns: key, violations_sql: violations } in conditions {
        let query = format!("SELECT count(*), min(concat_ws(', ', {key})) FROM {violations}");
        let row = session.query_uncached(&query).await.context(name)?;
        match row.try_get::<_, Option<&str>>(1)? {
            None => println!("ok        {name}"),
            Some(example) => {
                violated += 1;
                println!("VIOLATED  {name}: {} times, as by ({key}) = ({example})", row.try_get::<_, i64>(0)?);
            }
        }
    }

    session.batch_execute("COMMIT").await?;
    ensure!(violated == 0, "the database is not consistent: {violated} conditions are violated");
    Ok(())
}
