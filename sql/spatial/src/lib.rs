//! Geometries and geographies.
