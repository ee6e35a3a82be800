//! Terminal input: the transaction mix of clause 5.2.3, and the input of each transaction (clauses 2.4.1 to 2.8.1).

use super::{
    DISTRICTS, Scale,
    decimal::Cents,
    random::{CUSTOMER_ID, ITEM_ID, LAST_NAME, Random, last_name},
};

/// The five transaction types of TPC-C.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum TransactionKind {
    NewOrder,
    Payment,
    OrderStatus,
    Delivery,
    StockLevel,
}

impl TransactionKind {
    pub(super) fn name(self) -> &'static str {
        match self {
            TransactionKind::NewOrder => "new-order",
            TransactionKind::Payment => "payment",
            TransactionKind::OrderStatus => "order-status",
            TransactionKind::Delivery => "delivery",
            TransactionKind::StockLevel => "stock-level",
        }
    }

    /// The keying time and the mean think time, in seconds (clause 5.2.5.7).
    pub(super) fn keying_and_think_seconds(self) -> (f64, f64) {
        match self {
            TransactionKind::NewOrder => (18.0, 12.0),
            TransactionKind::Payment => (3.0, 12.0),
            TransactionKind::OrderStatus => (2.0, 10.0),
            TransactionKind::Delivery | TransactionKind::StockLevel => (2.0, 5.0),
        }
    }
}

/// A customer, and how it is looked up.
pub(super) struct Customer {
    pub(super) warehouse: i32,
    pub(super) district: i32,
    pub(super) key: CustomerKey,
}

pub(super) enum CustomerKey {
    Id(i32),
    LastName(String),
}

/// One line of a new order. Lines sort by item and supplier, so that all transactions lock stock rows in the same
/// order.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct OrderLine {
    pub(super) item: i32,
    pub(super) supply_warehouse: i32,
    pub(super) quantity: i32,
}

pub(super) struct NewOrder {
    pub(super) district: i32,
    pub(super) customer: i32,
    pub(super) lines: Vec<OrderLine>,
    /// Whether the order's last line names a nonexistent item, which makes the New-Order transaction roll back.
    pub(super) has_unused_item: bool,
}

/// The input of one transaction at a terminal's home warehouse. A retry uses it again.
pub(super) enum Input {
    NewOrder(NewOrder),
    Payment { district: i32, customer: Customer, amount: Cents },
    OrderStatus(Customer),
    Delivery { carrier: i32 },
    StockLevel { district: i32, threshold: i32 },
}

impl Input {
    pub(super) fn kind(&self) -> TransactionKind {
        match self {
            Input::NewOrder(_) => TransactionKind::NewOrder,
            Input::Payment { .. } => TransactionKind::Payment,
            Input::OrderStatus(_) => TransactionKind::OrderStatus,
            Input::Delivery { .. } => TransactionKind::Delivery,
            Input::StockLevel { .. } => TransactionKind::StockLevel,
        }
    }
}

/// Draws the inputs of one terminal.
pub(super) struct InputGenerator {
    pub(super) random: Random,
    /// The id of the terminal's home warehouse, which most of its transactions use.
    pub(super) warehouse: i32,
    /// The district whose stock level this terminal asks for.
    district: i32,
    size: Scale,
}

impl InputGenerator {
    /// Creates the generator of terminal number `terminal_number`. Terminals are assigned round-robin to warehouses,
    /// then to districts.
    pub(super) fn new(size: Scale, seed: u64, terminal_number: u64) -> InputGenerator {
        let warehouses = size.warehouses as u64;
        let warehouse = (terminal_number % warehouses) as i32 + 1;
        let district = (terminal_number / warehouses) as i32 % DISTRICTS + 1;
        // Terminals number their random streams down from `u64::MAX`, to avoid those of the initial data, which count
        // up from 0.
        InputGenerator { random: Random::new(seed, u64::MAX - terminal_number), warehouse, district, size }
    }

    /// Draws the next input: 45 % New-Order, 43 % Payment, and 4 % of each of the other transactions.
    pub(super) fn next_input(&mut self) -> Input {
        let district = self.random.uniform(1..=DISTRICTS);
        match self.random.uniform(1..=100) {
            ..=45 => Input::NewOrder(self.new_order(district)),
            46..=88 => self.payment(district),
            89..=92 => Input::OrderStatus(self.customer(self.warehouse, district)),
            93..=96 => Input::Delivery { carrier: self.random.uniform(1..=10) },
            97.. => Input::StockLevel { district: self.district, threshold: self.random.uniform(10..=20) },
        }
    }

    fn new_order(&mut self, district: i32) -> NewOrder {
        let mut lines: Vec<_> = (0..self.random.uniform(5..=15))
            .map(|_| OrderLine {
                item: self.random.nurand(ITEM_ID, 1..=self.size.items),
                supply_warehouse: if self.random.chance(1) { self.remote_warehouse() } else { self.warehouse },
                quantity: self.random.uniform(1..=10),
            })
            .collect();

        let has_unused_item = self.random.chance(1);
        if has_unused_item {
            lines[0].item = self.size.items + 1;
        }

        lines.sort();
        NewOrder { district, customer: self.customer_id(), lines, has_unused_item }
    }

    fn payment(&mut self, district: i32) -> Input {
        let (warehouse, of_customer) = if self.random.chance(15) {
            (self.remote_warehouse(), self.random.uniform(1..=DISTRICTS))
        } else {
            (self.warehouse, district)
        };
        let amount = Cents(self.random.uniform(100..=500_000) as u64);
        Input::Payment { district, customer: self.customer(warehouse, of_customer), amount }
    }

    fn customer(&mut self, warehouse: i32, district: i32) -> Customer {
        let key = if self.random.chance(60) {
            CustomerKey::LastName(last_name(self.random.nurand(LAST_NAME, 0..=self.size.last_name_count() - 1)))
        } else {
            CustomerKey::Id(self.customer_id())
        };
        Customer { warehouse, district, key }
    }

    fn customer_id(&mut self) -> i32 {
        self.random.nurand(CUSTOMER_ID, 1..=self.size.customers)
    }

    /// Returns a random other warehouse, or the home warehouse if it is the only one.
    fn remote_warehouse(&mut self) -> i32 {
        match self.size.warehouses {
            1 => self.warehouse,
            count => (self.warehouse - 1 + self.random.uniform(1..=count - 1)) % count + 1,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn inputs_keep_the_shares_of_the_specification() {
        let mut generator = InputGenerator::new(Scale { warehouses: 3, items: 100_000, customers: 3_000 }, 1, 2);
        let inputs: Vec<_> = (0..40_000).map(|_| generator.next_input()).collect();
        let near = |description: &str, cases: Vec<bool>, percent: f64, tolerance: f64| {
            let share = 100.0 * cases.iter().filter(|case| **case).count() as f64 / cases.len() as f64;
            assert!((share - percent).abs() < tolerance, "{description}: {share} %");
        };

        let others = [TransactionKind::OrderStatus, TransactionKind::Delivery, TransactionKind::StockLevel]
            .map(|kind| (kind, 4.0));
        for (kind, percent) in
            [(TransactionKind::NewOrder, 45.0), (TransactionKind::Payment, 43.0)].into_iter().chain(others)
        {
            near(kind.name(), inputs.iter().map(|input| input.kind() == kind).collect(), percent, 0.7);
        }

        let mut orders = Vec::new();
        let mut payers = Vec::new();
        for input in &inputs {
            match input {
                Input::NewOrder(order) => orders.push(order),
                Input::Payment { customer, .. } => payers.push(customer),
                _ => {}
            }
        }

        near("rollbacks", orders.iter().map(|order| order.lines.last().unwrap().item > 100_000).collect(), 1.0, 0.25);
        near(
            "remote lines",
            orders.iter().flat_map(|o| &o.lines).map(|line| line.supply_warehouse != 3).collect(),
            1.0,
            0.1,
        );
        near("remote payments", payers.iter().map(|customer| customer.warehouse != 3).collect(), 15.0, 1.0);
        near("by name", payers.iter().map(|c| matches!(c.key, CustomerKey::LastName(_))).collect(), 60.0, 1.5);
    }
}
