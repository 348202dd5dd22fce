//! Links and logical imports, under write load.

mod between_clusters;
mod faults;
mod imports;
mod steps;
mod way_back;
