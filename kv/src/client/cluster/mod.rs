//! What a client does for the cluster instead of a transaction: it cleans up old locks and dropped tables, holds
//! garbage collection back, measures ranges, and sends requests to all nodes.

mod cleanup;
mod gateways;
mod hibernated_regions;
mod service_safe_points;
mod size;
