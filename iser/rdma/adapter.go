package rdma

// Adapter is a Provider backed by a device. Its work requests have fixed limits, and they complete
// a network round trip after they are posted.
type Adapter interface {
	Provider
	Limits() Limits
}

// Limits are the capabilities of an Adapter.
type Limits struct {
	SendSGE int // elements of a Send or an RDMA Write
	ReadSGE int // elements of an RDMA Read; some devices silently ignore further ones
	Inline  int // largest QPAttr.MaxInline, which may be 0

	SendInvalidate   bool // OpSendInvalidate can be posted
	RemoteInvalidate bool // a peer can invalidate this adapter's windows
}
