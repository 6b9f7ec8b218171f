// Package layers reads, writes, compares and checks the stored maps of a volume, and keeps a node's
// local copies of their layers. Package volumelog decides when a map is written and what it may share.
//
// The exported methods of the types that volumelog has aliases for are public. Write a helper for
// such a type as a function.
package layers
