// The reserved domain keeps Go from fetching a stranger's module if a project lacks the `replace` line.
module millrace.invalid/millracetest

go 1.21
