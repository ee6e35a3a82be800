//! Generates TPC-C's initial rows (clause 4.3.3.1 of the specification) in key order, as lines of COPY's text format.

use rand::seq::SliceRandom;

use super::{
    DISTRICTS, Scale,
    decimal::Cents,
    random::{LOADED_LAST_NAME, Random, last_name},
};

const NULL: &str = "\\N";
/// The initial payment of each customer. The year-to-date totals of districts and warehouses are derived from it.
const FIRST_PAYMENT: Cents = Cents(1_000);

/// The rows of a table, as COPY text lines without newlines.
pub(super) type Rows<'a> = Box<dyn Iterator<Item = String> + 'a>;

/// The independent random streams that generate the initial data. There is one per table. `LineCounts` gives the number
/// of lines of each order, on which the tables of orders and of order lines must agree.
#[derive(Clone, Copy)]
enum RandomStream {
    Items,
    Warehouses,
    Stock,
    Districts,
    Customers,
    History,
    Orders,
    OrderLines,
    LineCounts,
}

/// The parameters from which all initial rows are generated.
#[derive(Clone, Copy)]
pub(super) struct Population<'a> {
    pub(super) size: Scale,
    pub(super) seed: u64,
    /// The timestamp used for all date columns.
    pub(super) now: &'a str,
}

impl Population<'_> {
    fn random(self, stream: RandomStream) -> Random {
        Random::new(self.seed, stream as u64)
    }

    /// Returns the total of the customers' initial payments in `districts` districts.
    fn initial_payment_total(self, districts: i32) -> Cents {
        Cents(FIRST_PAYMENT.0 * (districts * self.size.customers) as u64)
    }
}

/// Returns all (warehouse, district) keys.
fn district_keys(size: Scale) -> impl Iterator<Item = (i32, i32)> {
    (1..=size.warehouses).flat_map(|w| (1..=DISTRICTS).map(move |d| (w, d)))
}

/// Returns all (warehouse, district, customer) keys. They are also the order keys, as each customer has one initial
/// order.
fn customer_keys(size: Scale) -> impl Iterator<Item = (i32, i32, i32)> {
    district_keys(size).flat_map(move |(w, d)| (1..=size.customers).map(move |id| (w, d, id)))
}

/// Returns (warehouse, district, order, number of lines) for all initial orders.
fn order_keys(population: Population<'_>) -> impl Iterator<Item = (i32, i32, i32, i32)> + use<> {
    let mut random = population.random(RandomStream::LineCounts);
    customer_keys(population.size).map(move |(w, d, id)| (w, d, id, random.uniform(5..=15)))
}

/// Returns a random tax or discount rate of up to `most` ten-thousandths.
fn random_rate(random: &mut Random, most: i32) -> String {
    format!("0.{:04}", random.uniform(0..=most))
}

/// Name, address and tax of a warehouse or a district.
fn name_address_and_tax(random: &mut Random) -> String {
    format!("{}\t{}\t{}", random.text(6..=10), random.address(), random_rate(random, 2_000))
}

pub(super) fn items(population: Population<'_>) -> Rows<'_> {
    let mut random = population.random(RandomStream::Items);
    Box::new((1..=population.size.items).map(move |id| {
        let image = random.uniform(1..=10_000);
        let name = random.text(14..=24);
        let price = random.uniform(100..=10_000);
        format!("{id}\t{image}\t{name}\t{}\t{}", Cents(price as u64), random.item_data())
    }))
}

pub(super) fn warehouses(population: Population<'_>) -> Rows<'_> {
    let mut random = population.random(RandomStream::Warehouses);
    let paid = population.initial_payment_total(DISTRICTS);
    Box::new(
        (1..=population.size.warehouses).map(move |w| format!("{w}\t{}\t{paid}", name_address_and_tax(&mut random))),
    )
}

pub(super) fn stock(population: Population<'_>) -> Rows<'_> {
    let mut random = population.random(RandomStream::Stock);
    let size = population.size;
    let keys = (1..=size.warehouses).flat_map(move |w| (1..=size.items).map(move |item| (w, item)));
    Box::new(keys.map(move |(w, item)| {
        let districts = [(); DISTRICTS as usize].map(|()| random.text(24..=24)).join("\t");
        format!("{w}\t{item}\t{}\t{districts}\t0\t0\t0\t{}", random.uniform(10..=100), random.item_data())
    }))
}

pub(super) fn districts(population: Population<'_>) -> Rows<'_> {
    let mut random = population.random(RandomStream::Districts);
    let paid = population.initial_payment_total(1);
    let next_order = population.size.customers + 1;
    Box::new(
        district_keys(population.size)
            .map(move |(w, d)| format!("{w}\t{d}\t{}\t{paid}\t{next_order}", name_address_and_tax(&mut random))),
    )
}

pub(super) fn customers(population: Population<'_>) -> Rows<'_> {
    let mut random = population.random(RandomStream::Customers);
    let names = population.size.last_name_count();
    let now = population.now;
    Box::new(customer_keys(population.size).map(move |(w, d, id)| {
        let last = last_name(if id <= names { id - 1 } else { random.nurand(LOADED_LAST_NAME, 0..=names - 1) });
        let person = format!("{}\tOE\t{last}\t{}\t{}", random.text(8..=16), random.address(), random.digits(16));
        let credit = if random.chance(10) { "BC" } else { "GC" };
        let account =
            format!("{credit}\t50000.00\t{}\t-{FIRST_PAYMENT}\t{FIRST_PAYMENT}", random_rate(&mut random, 5_000));
        format!("{w}\t{d}\t{id}\t{person}\t{now}\t{account}\t1\t0\t{}", random.text(300..=500))
    }))
}

pub(super) fn history(population: Population<'_>) -> Rows<'_> {
    let mut random = population.random(RandomStream::History);
    let now = population.now;
    let row = move |(w, d, id)| format!("{w}\t{d}\t{id}\t{w}\t{d}\t{now}\t{FIRST_PAYMENT}\t{}", random.text(12..=24));
    Box::new(customer_keys(population.size).map(row))
}

pub(super) fn orders(population: Population<'_>) -> Rows<'_> {
    let mut random = population.random(RandomStream::Orders);
    let size = population.size;
    let now = population.now;
    let mut customers: Vec<_> = (1..=size.customers).collect();
    Box::new(order_keys(population).map(move |(w, d, id, lines)| {
        if id == 1 {
            customers.shuffle(&mut random.0);
        }
        let carrier = if id <= size.delivered_orders() { random.uniform(1..=10).to_string() } else { NULL.to_owned() };
        format!("{w}\t{d}\t{id}\t{}\t{now}\t{carrier}\t{lines}\t1", customers[id as usize - 1])
    }))
}

pub(super) fn new_orders(population: Population<'_>) -> Rows<'_> {
    let undelivered = customer_keys(population.size).filter(move |(_, _, id)| *id > population.size.delivered_orders());
    Box::new(undelivered.map(|(w, d, id)| format!("{w}\t{d}\t{id}")))
}

pub(super) fn order_lines(population: Population<'_>) -> Rows<'_> {
    let mut random = population.random(RandomStream::OrderLines);
    let size = population.size;
    let keys = order_keys(population).flat_map(|(w, d, id, lines)| (1..=lines).map(move |number| (w, d, id, number)));
    Box::new(keys.map(move |(w, d, id, number)| {
        let (delivered, amount) = if id <= size.delivered_orders() {
            (population.now, Cents(0))
        } else {
            (NULL, Cents(random.uniform(1..=999_999) as u64))
        };
        let item = random.uniform(1..=size.items);
        let info = random.text(24..=24);
        format!("{w}\t{d}\t{id}\t{number}\t{item}\t{w}\t{delivered}\t5\t{amount}\t{info}")
    }))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::{
        super::{CUSTOMERS, ITEMS},
        *,
    };

    #[test]
    fn a_district_of_the_full_size_has_the_numbers_of_the_specification() {
        let size = Scale { warehouses: 1, items: ITEMS, customers: CUSTOMERS };
        let population = Population { size, seed: 1, now: "today" };
        let column = |rows: Rows<'_>, at: usize| -> Vec<String> {
            rows.take(3_000).map(|row| row.split('\t').nth(at).unwrap().to_owned()).collect()
        };

        assert!(warehouses(population).all(|row| row.ends_with("\t300000.00")));
        assert!(districts(population).all(|row| row.ends_with("\t30000.00\t3001")));
        assert_eq!(new_orders(population).count(), 9_000);
        assert_eq!(new_orders(population).next().unwrap(), "1\t1\t2101");
        assert_eq!(BTreeSet::from_iter(column(customers(population), 5)).len(), 1_000, "last names");
        assert_eq!(BTreeSet::from_iter(column(orders(population), 3)).len(), 3_000, "each customer has an order");
        let brands = column(items(population), 4).iter().filter(|data| data.contains("ORIGINAL")).count();
        assert!((240..360).contains(&brands), "{brands} brand items");
    }
}
