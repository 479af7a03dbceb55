//! A run as a table: one line for each second.

use std::fmt::Write;

use super::result::Row;
use crate::latency::Percentiles;

const HEADER: &str = "second,records_per_second,mib_per_second,\
    p50_us,p99_us,p999_us,max_us,\
    end_to_end_p50_us,end_to_end_p99_us,end_to_end_p999_us,end_to_end_max_us\n";

/// Formats a run as CSV with one row per second. Cells without a measurement are empty.
pub(crate) fn table(series: &[Row]) -> String {
    let mut table = HEADER.to_owned();
    for row in series {
        write!(
            table,
            "{},{:.1},{:.3}",
            row.second, row.records_per_second, row.mib_per_second
        )
        .expect("text grows");
        for latency in [row.latency, row.end_to_end] {
            let of = |it: Percentiles| [it.p50_us, it.p99_us, it.p999_us, it.max_us];
            match latency.map(of) {
                Some(values) => {
                    for value in values {
                        write!(table, ",{value:.1}").expect("text grows");
                    }
                }
                None => table.push_str(",,,,"),
            }
        }
        table.push('\n');
    }
    table
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_line_has_a_value_or_nothing_for_each_column() {
        let latency = Percentiles {
            count: 1,
            p50_us: 1.0,
            p99_us: 2.0,
            p999_us: 3.0,
            max_us: 4.0,
        };
        let row = |second, end_to_end| Row {
            second,
            records_per_second: 1000.0,
            mib_per_second: 0.5,
            latency: Some(latency),
            end_to_end,
        };
        let table = table(&[row(0, None), row(1, Some(latency))]);
        let columns: Vec<_> = table.lines().map(|it| it.split(',').count()).collect();
        assert_eq!(columns, [11, 11, 11], "{table}");
        assert!(table.ends_with("1,1000.0,0.500,1.0,2.0,3.0,4.0,1.0,2.0,3.0,4.0\n"));
    }
}
