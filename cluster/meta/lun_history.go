package meta

import (
	"cmp"
	"strings"

	"github.com/google/uuid"
)

// LUNAddress is a LUN number at a target. Neither has to exist.
type LUNAddress struct {
	Target string `json:"target"`
	Number uint16 `json:"number"`
}

// Compare orders addresses by target and number.
func (a LUNAddress) Compare(b LUNAddress) int {
	return cmp.Or(strings.Compare(a.Target, b.Target), cmp.Compare(a.Number, b.Number))
}

// LUNHistory says which disk each initiator expects at a LUN that was unmapped. A disk is named by
// the UUID from which its NAA is derived. From generation 1 on, attachments name a hash of that UUID
// and the generation instead.
type LUNHistory struct {
	Revised
	LUNAddress
	// Sequence orders histories by when their LUN was last unmapped.
	Sequence uint64 `json:"sequence"`
	// Original is the disk that initiators without an attachment expect; zero if that is unknown.
	Original uuid.UUID `json:"original,omitzero"`
	// Attachments are in the order in which they were recorded.
	Attachments []Attachment `json:"attachments,omitempty"`
	// Last is the disk that was last unmapped here. It needs format level 8.
	Last uuid.UUID `json:"last,omitzero"`
	// Generation counts the times that initiators' caches of this LUN became invalid, although its
	// disk may have stayed the same. It needs format level 8.
	Generation uint64 `json:"generation,omitempty"`
}

func (h *LUNHistory) key() LUNAddress          { return h.LUNAddress }
func (h *LUNHistory) compare(a LUNAddress) int { return h.LUNAddress.Compare(a) }

// Attachment is the disk that an initiator port last identified at a LUN.
type Attachment struct {
	Initiator string    `json:"initiator"`
	ISID      uint64    `json:"isid"`
	Disk      uuid.UUID `json:"disk"`
}
