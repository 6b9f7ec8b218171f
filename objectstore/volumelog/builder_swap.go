package volumelog

// BufferBytes returns the size of the buffer that SwapBuffer would return.
func (b *Builder) BufferBytes() int { return cap(b.buf) }

// SwapBuffer gives the builder spare, which may be nil, in exchange for the buffer that holds the
// payload. Earlier results of Frame stay valid with that buffer. The builder must be Reset next.
func (b *Builder) SwapBuffer(spare []byte) []byte {
	b.buf, spare = spare, b.buf
	clear(b.pieces[:cap(b.pieces)])
	return spare
}
