//! Links and logical imports, under write load.

mod between_clusters;
mod faults;
mod fences;
mod imports;
mod judged;
mod steps;
mod way_back;
