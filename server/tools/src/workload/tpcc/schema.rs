//! The definitions of TPC-C's nine tables and their keys (clause 1.3 of the specification).

use super::population::{self, Population, Rows};

/// The definition of a TPC-C table, and the function that generates its initial rows.
pub(super) struct Table {
    pub(super) name: &'static str,
    pub(super) columns: &'static str,
    pub(super) rows: for<'a> fn(Population<'a>) -> Rows<'a>,
}

/// The definitions of the TPC-C tables. Money totals have 16 digits instead of the specification's 12, because a run at
/// full speed would overflow 12 digits within hours.
pub(super) const TABLES: [Table; 9] = [
    Table {
        name: "tpcc_item",
        columns: "i_id int PRIMARY KEY, i_im_id int NOT NULL, i_name varchar(24) NOT NULL, i_price numeric(5, 2) NOT NULL, \
            i_data varchar(50) NOT NULL",
        rows: population::items,
    },
    Table {
        name: "tpcc_warehouse",
        columns: "w_id int PRIMARY KEY, w_name varchar(10) NOT NULL, w_street_1 varchar(20) NOT NULL, \
            w_street_2 varchar(20) NOT NULL, w_city varchar(20) NOT NULL, w_state char(2) NOT NULL, w_zip char(9) NOT NULL, \
            w_tax numeric(4, 4) NOT NULL, w_ytd numeric(16, 2) NOT NULL",
        rows: population::warehouses,
    },
    Table {
        name: "tpcc_stock",
        columns: "s_w_id int, s_i_id int, s_quantity int NOT NULL, s_dist_01 char(24) NOT NULL, s_dist_02 char(24) NOT NULL, \
            s_dist_03 char(24) NOT NULL, s_dist_04 char(24) NOT NULL, s_dist_05 char(24) NOT NULL, s_dist_06 char(24) NOT NULL, \
            s_dist_07 char(24) NOT NULL, s_dist_08 char(24) NOT NULL, s_dist_09 char(24) NOT NULL, s_dist_10 char(24) NOT NULL, \
            s_ytd int NOT NULL, s_order_cnt int NOT NULL, s_remote_cnt int NOT NULL, s_data varchar(50) NOT NULL, \
            PRIMARY KEY (s_w_id, s_i_id)",
        rows: population::stock,
    },
    Table {
        name: "tpcc_district",
        columns: "d_w_id int, d_id int, d_name varchar(10) NOT NULL, d_street_1 varchar(20) NOT NULL, \
            d_street_2 varchar(20) NOT NULL, d_city varchar(20) NOT NULL, d_state char(2) NOT NULL, d_zip char(9) NOT NULL, \
            d_tax numeric(4, 4) NOT NULL, d_ytd numeric(16, 2) NOT NULL, d_next_o_id int NOT NULL, PRIMARY KEY (d_w_id, d_id)",
        rows: population::districts,
    },
    Table {
        name: "tpcc_customer",
        columns: "c_w_id int, c_d_id int, c_id int, c_first varchar(16) NOT NULL, c_middle char(2) NOT NULL, \
            c_last varchar(16) NOT NULL, c_street_1 varchar(20) NOT NULL, c_street_2 varchar(20) NOT NULL, \
            c_city varchar(20) NOT NULL, c_state char(2) NOT NULL, c_zip char(9) NOT NULL, c_phone char(16) NOT NULL, \
            c_since timestamp NOT NULL, c_credit char(2) NOT NULL, c_credit_lim numeric(12, 2) NOT NULL, \
            c_discount numeric(4, 4) NOT NULL, c_balance numeric(16, 2) NOT NULL, c_ytd_payment numeric(16, 2) NOT NULL, \
            c_payment_cnt int NOT NULL, c_delivery_cnt int NOT NULL, c_data varchar(500) NOT NULL, \
            PRIMARY KEY (c_w_id, c_d_id, c_id)",
        rows: population::customers,
    },
    Table {
        name: "tpcc_history",
        columns: "h_c_w_id int NOT NULL, h_c_d_id int NOT NULL, h_c_id int NOT NULL, h_w_id int NOT NULL, h_d_id int NOT NULL, \
            h_date timestamp NOT NULL, h_amount numeric(6, 2) NOT NULL, h_data varchar(24) NOT NULL",
        rows: population::history,
    },
    Table {
        name: "tpcc_order",
        columns: "o_w_id int, o_d_id int, o_id int, o_c_id int NOT NULL, o_entry_d timestamp NOT NULL, o_carrier_id int, \
            o_ol_cnt int NOT NULL, o_all_local int NOT NULL, PRIMARY KEY (o_w_id, o_d_id, o_id)",
        rows: population::orders,
    },
    Table {
        name: "tpcc_new_order",
        columns: "no_w_id int, no_d_id int, no_o_id int, PRIMARY KEY (no_w_id, no_d_id, no_o_id)",
        rows: population::new_orders,
    },
    Table {
        name: "tpcc_order_line",
        columns: "ol_w_id int, ol_d_id int, ol_o_id int, ol_number int, ol_i_id int NOT NULL, ol_supply_w_id int NOT NULL, \
            ol_delivery_d timestamp, ol_quantity int NOT NULL, ol_amount numeric(6, 2) NOT NULL, ol_dist_info char(24) NOT NULL, \
            PRIMARY KEY (ol_w_id, ol_d_id, ol_o_id, ol_number)",
        rows: population::order_lines,
    },
];

/// The secondary indexes, for finding customers by last name and a customer's last order.
pub(super) const INDEXES: [&str; 2] = [
    "CREATE INDEX tpcc_customer_by_name ON tpcc_customer (c_w_id, c_d_id, c_last, c_first)",
    "CREATE INDEX tpcc_order_by_customer ON tpcc_order (o_w_id, o_d_id, o_c_id, o_id)",
];

pub(super) const FOREIGN_KEYS: [&str; 10] = [
    "ALTER TABLE tpcc_stock ADD FOREIGN KEY (s_w_id) REFERENCES tpcc_warehouse",
    "ALTER TABLE tpcc_stock ADD FOREIGN KEY (s_i_id) REFERENCES tpcc_item",
    "ALTER TABLE tpcc_district ADD FOREIGN KEY (d_w_id) REFERENCES tpcc_warehouse",
    "ALTER TABLE tpcc_customer ADD FOREIGN KEY (c_w_id, c_d_id) REFERENCES tpcc_district",
    "ALTER TABLE tpcc_history ADD FOREIGN KEY (h_c_w_id, h_c_d_id, h_c_id) REFERENCES tpcc_customer",
    "ALTER TABLE tpcc_history ADD FOREIGN KEY (h_w_id, h_d_id) REFERENCES tpcc_district",
    "ALTER TABLE tpcc_order ADD FOREIGN KEY (o_w_id, o_d_id, o_c_id) REFERENCES tpcc_customer",
    "ALTER TABLE tpcc_new_order ADD FOREIGN KEY (no_w_id, no_d_id, no_o_id) REFERENCES tpcc_order",
    "ALTER TABLE tpcc_order_line ADD FOREIGN KEY (ol_w_id, ol_d_id, ol_o_id) REFERENCES tpcc_order",
    "ALTER TABLE tpcc_order_line ADD FOREIGN KEY (ol_supply_w_id, ol_i_id) REFERENCES tpcc_stock",
];

/// The number of split points per `SPLIT AT` statement, because one statement may create only a limited number of
/// regions.
const BORDERS_OF_A_STATEMENT: usize = 100;

/// Returns the statements that split the TPC-C tables and indexes into one region per warehouse. Only those whose key
/// starts with the warehouse id are split.
pub(super) fn split_statements(warehouses: i32) -> Vec<String> {
    let borders: Vec<_> = (2..=warehouses).map(|warehouse| format!("({warehouse})")).collect();
    let tables =
        ["warehouse", "stock", "district", "customer", "order", "new_order", "order_line"].map(|name| ("TABLE", name));
    let indexes = ["customer_by_name", "order_by_customer"].map(|name| ("INDEX", name));
    let statements = |(kind, name)| {
        let split =
            move |borders: &[String]| format!("ALTER {kind} tpcc_{name} SPLIT AT VALUES {}", borders.join(", "));
        borders.chunks(BORDERS_OF_A_STATEMENT).map(split)
    };
    tables.into_iter().chain(indexes).flat_map(statements).collect()
}
