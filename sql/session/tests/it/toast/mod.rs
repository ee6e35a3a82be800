//! Tests of long values, which lie beside their rows.

mod reads;
mod writes;
