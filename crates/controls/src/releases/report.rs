//! Reads the totals of a test report: JUnit XML, or the output of `cargo test`.

/// Returns the number of tests, if all have passed, or else the reason why the report does not count.
pub(super) fn count_passed_tests(report: &str) -> Result<u64, String> {
    let (tests, failed) = if report.contains("<testcase") { junit_totals(report) } else { libtest_totals(report) };
    match (tests, failed) {
        (_, 1..) => Err(format!("{failed} tests have failed")),
        (0, _) => Err("no test has passed in it: it must be JUnit XML, or the output of `cargo test`".into()),
        _ => Ok(tests),
    }
}

/// Counts elements, because the totals in attributes are optional.
fn junit_totals(report: &str) -> (u64, u64) {
    let markup: String =
        report.split("<![CDATA[").map(|part| part.split_once("]]>").map_or(part, |(_, rest)| rest)).collect();
    let count = |name: &str| {
        let tags = markup.split('<').filter_map(|tag| tag.strip_prefix(name));
        tags.filter(|rest| rest.starts_with(|next: char| next.is_whitespace() || next == '>' || next == '/')).count()
            as u64
    };
    (count("testcase").saturating_sub(count("skipped")), count("failure") + count("error"))
}

/// Sums lines such as `test result: ok. 12 passed; 0 failed; 0 ignored`. A test binary that crashed has no such line.
fn libtest_totals(report: &str) -> (u64, u64) {
    let results: Vec<&str> = report.lines().filter_map(|line| Some(line.split_once("test result: ")?.1)).collect();
    let sum = |word: &str| {
        let numbers =
            results.iter().filter_map(|line| line.split_once(word)?.0.rsplit(' ').next()?.parse::<u64>().ok());
        numbers.fold(0, u64::saturating_add)
    };
    let crashed = report.lines().filter(|line| line.starts_with("error: test failed")).count() as u64;
    (sum(" passed"), sum(" failed").max(crashed))
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn test_report_parser_rejects_reports_with_failed_tests() {
        let ok = "test result: ok. 12 passed; 0 failed; 1 ignored\r\n";
        assert_eq!(count_passed_tests(&ok.repeat(2)), Ok(24));
        assert_eq!(count_passed_tests("test result: FAILED. 3 passed; 2 failed").unwrap_err(), "2 tests have failed");
        assert!(count_passed_tests(&format!("{ok}error: test failed, to rerun pass `--lib`")).is_err());
        let case = "<testcase name='a'><system-out><![CDATA[<error>]]></system-out></testcase>";
        assert_eq!(count_passed_tests(&format!("<testsuite errors='0'>{case}<testcase><skipped/></testcase>")), Ok(1));
        assert!(count_passed_tests("<testcase><failure message='x'/></testcase>").is_err());
        assert!(count_passed_tests("all fine").unwrap_err().contains("JUnit"));
    }

    proptest! {
        #[test]
        fn release_test_report_never_passes_with_zero_tests(text in "(<testcase |<!\\[CDATA\\[|\\]\\]>|test result: | passed|[0-9]{1,20}|\\PC){0,20}") {
            prop_assert_ne!(count_passed_tests(&text), Ok(0));
        }
    }
}
