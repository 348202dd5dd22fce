//! Tests the sums of the reports, the alarms and the gates.
