//! Stores with their threads and files, in one process.

mod damage;
mod encryption;
mod hostile;
mod many_regions;
mod threads;
mod write_behind;
