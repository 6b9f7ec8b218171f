package replication

import "fmt"

// MessageKind tells messages apart. DESIGN.md has a table of what each proves.
type MessageKind uint8

// The kinds of messages. The values are for use on the wire.
const (
	Hello   MessageKind = 1 // owner: a connection begins; this is my lineage
	Welcome MessageKind = 2 // replica: my log is a prefix of yours, synced up to LSN
	Append  MessageKind = 3 // owner: the records behind LSN
	Ack     MessageKind = 4 // replica: synced up to LSN
	Refuse  MessageKind = 5 // replica: I have promised Epoch, which is higher than yours

	// The driver uses 6.

	Query    MessageKind = 7 // restarted owner: where does your log end?
	Position MessageKind = 8 // replica: at LSN, with a record of LastEpoch
)

// String names the kind.
func (k MessageKind) String() string {
	switch k {
	case Hello:
		return "hello"
	case Welcome:
		return "welcome"
	case Append:
		return "append"
	case Ack:
		return "ack"
	case Refuse:
		return "refuse"
	case Query:
		return "query"
	case Position:
		return "position"
	}
	return fmt.Sprintf("message(%d)", uint8(k))
}

// Message is what nodes say to each other about one volume. Fields that a kind does not name are zero.
type Message struct {
	Kind     MessageKind
	From, To NodeID
	Epoch    Epoch  // of the owner; Refuse: the epoch promised
	Conn     uint64 // Hello, Welcome, Append, Ack: the connection, as the owner counts them
	LSN      LSN    // Welcome, Ack: see there. Append: the LSN before the first record

	Lineage     Lineage     // Hello
	Incarnation Incarnation // Welcome: of the replica

	// Append. The state machine names the records by their last LSN, and the driver that sends the message puts in Records, from memory or
	// from the journal. A driver may hand over a message in pieces, each with its own LSN.
	Last    LSN
	Records []Record
	Sum     uint32 // of the record at LSN; 0 if not known
	Commit  LSN    // committed up to here
	Object  LSN    // in the bucket up to here

	// LastEpoch is set in a Position, with LSN, Incarnation and Commit. For a peer that does not
	// understand a Query, the driver answers with a Position that has none of them.
	LastEpoch Epoch
}
