<?xml version="1.0" encoding="UTF-8"?>
<!-- SAMPLE: no test was run for this report. -->
<testsuite name="sample-qa" tests="1">
  <testcase classname="sample" name="made-up test in qa"/>
</testsuite>
