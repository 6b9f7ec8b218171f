// Package request has the ways in which a volume's log calls its bucket: retries, repeated reads of
// damaged objects, puts that are read back, listings and parallel reads. It knows no stored format.
package request
