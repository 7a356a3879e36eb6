// Command manpages writes tarn's man pages into the directory that is its only argument: tarn.1,
// and tarn-NOUN.1 for each top-level command. It is a build tool and is not installed.
//
// The pages carry the date of SOURCE_DATE_EPOCH, or no date if that variable is not set.
package main
