// Package format encodes and decodes the keys, headers, manifests, map parts and snapshot tables of
// a volume. The comment of package volumelog draws their layouts. Only layer_copies.go calls a
// bucket, because Layer.Repair is part of the public API.
//
// Package volumelog has aliases for many of these types, so their exported fields and methods are
// public and must stay compatible. Write a helper for such a type as a function.
package format
