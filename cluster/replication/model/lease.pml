/*
 * The lease of one node, with a clock (cluster/DESIGN.md, M6). The holder asks for long and short
 * renewals, which the log may decide late, in any order or never. Either of two other nodes may
 * lead. Timers count down together, so the leader's allowance for clock drift is not modelled.
 */
#define SHORT 2
#define LONG 3
#define SLOTS 2     /* renewals in flight */
#ifndef REVISIONS
#define REVISIONS 3
#endif
#define NONE 255
#define LEADERS 2

#define FREE 0
#define SENT 1
#define DECIDED 2

/* The cluster's state. */
byte revision;
bool expired, takenOver;
byte wait;               /* until a leader may propose the expiry; it never counts from before the request */
byte promised[LEADERS];  /* until each leader's promise ends */
byte expiring = NONE;    /* the revision of an expiry in flight */

/* The holder. */
byte held;               /* what is left of its lease */
byte copy;               /* the same, as its volumes last saw it */
byte knownRevision;
bool knowsTakeover;
byte awaited = NONE;     /* the slot whose answer it waits for */
byte extension;          /* what is left of the extension that it has asked for */
bool agreed[LEADERS];

byte status[SLOTS], base[SLOTS], left[SLOTS];

#ifdef BUG_COPY_TRUSTED
#define SERVES (copy > 0 && !knowsTakeover)
#else
#define SERVES (held > 0 && !knowsTakeover)
#endif

#ifdef BUG_RENEWAL_WITHOUT_REVISION
#define APPLIES(s) true
#else
#define APPLIES(s) (base[s] == revision)
#endif

#ifdef BUG_ONE_PROMISE
#define ALL_AGREED (agreed[0])
#else
#define ALL_AGREED (agreed[0] && agreed[1])
#endif

#define DOWN(t) t = (t > 0 -> t - 1 : 0)

inline learn() { knownRevision = revision; knowsTakeover = takenOver }

inline clear(s) { status[s] = FREE; base[s] = 0; left[s] = 0 }

inline endExtension() { extension = 0; agreed[0] = false; agreed[1] = false }

inline send(s, length) {
	awaited == NONE && status[s] == FREE;
#ifndef BUG_SHORTENED_AFTER_THE_ANSWER
	held = (held < length -> held : length);
#endif
	status[s] = SENT; base[s] = knownRevision; left[s] = length; awaited = s;
	printf("the holder asks for %d, on revision %d\n", length, knownRevision)
}

inline decide(s) {
	status[s] == SENT && revision < REVISIONS && APPLIES(s);
	revision++; expired = false; wait = left[s];
	printf("revision %d has %d left\n", revision, wait);
	if
	:: awaited == s -> status[s] = DECIDED
	:: else -> clear(s)
	fi
}

inline lose(s) { status[s] == SENT && awaited != s; clear(s) }

inline answer() {
	awaited != NONE && status[awaited] == DECIDED;
#ifdef BUG_RENEWAL_NOT_APPLIED
	knownRevision = revision;
#else
	learn();
#endif
#ifdef BUG_SHORTENED_AFTER_THE_ANSWER
	held = left[awaited];
#else
	held = (held > left[awaited] -> held : left[awaited]);
#endif
	clear(awaited); awaited = NONE;
	printf("the holder has %d left\n", held)
}

inline stopWaiting() {
	if
	:: awaited != NONE && status[awaited] == DECIDED -> clear(awaited)
	:: else
	fi;
	awaited = NONE
}

inline promise(n) { extension > 0 && !agreed[n]; promised[n] = SHORT; agreed[n] = true }

inline extend() {
#ifdef BUG_EXTENDED_AFTER_THE_END
	extension > 0 && ALL_AGREED;
#else
	extension > 0 && ALL_AGREED && held > 0;
#endif
	held = (held > extension -> held : extension);
	endExtension();
	printf("extended to %d\n", held)
}

inline proposeExpiry(n) {
	wait == 0 && promised[n] == 0 && !expired;
	expiring = revision;
	printf("node %d proposes to expire revision %d\n", n, revision)
}

inline tick() {
	DOWN(wait); DOWN(held); DOWN(copy); DOWN(extension); DOWN(promised[0]); DOWN(promised[1]);
	DOWN(left[0]); DOWN(left[1]);
	if
	:: extension == 0 -> endExtension()
	:: else
	fi;
	printf("time passes\n")
}

#define SLOT(s) \
	:: d_step { send(s, SHORT) } \
	:: d_step { send(s, LONG) } \
	:: d_step { decide(s) } \
	:: d_step { lose(s) }

active proctype site() {
	do
	SLOT(0)
	SLOT(1)
	:: d_step { answer() }
	:: d_step { awaited != NONE; stopWaiting(); printf("the holder times out\n") }
	:: d_step { learn() }
#ifdef BUG_COPY_TRUSTED
	:: d_step { copy = held }
#endif
	:: d_step { held = 0; copy = 0; stopWaiting(); endExtension(); printf("the holder restarts\n") }
#ifdef EXTENSIONS
	:: d_step { extension == 0; extension = SHORT }
#endif
	:: d_step { promise(0) }
	:: d_step { promise(1) }
	:: d_step { extend() }
	:: d_step { proposeExpiry(0) }
	:: d_step { proposeExpiry(1) }
	:: d_step { expiring != NONE; expired = expired || expiring == revision; expiring = NONE }
	:: d_step { expired && !takenOver; takenOver = true; printf("another node takes over\n") }
	:: d_step { tick() }
	:: d_step { takenOver && SERVES; assert(false) }
#ifdef GOAL
	:: d_step { GOAL; assert(false) }
#endif
	od
}
