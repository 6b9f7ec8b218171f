/*
 * Starts from earlier disks: any subset of the nodes is set back, with or without the bucket.
 * replication.pml shows how records are committed, so a commit is one step here. With NODES=1 this is
 * a standalone node. The rules S1 to S5 are in README.md.
 */
#ifndef NODES
#define NODES 3
#endif
#ifndef LSNS
#define LSNS 4    /* per log, fence records included */
#endif
#ifndef TERMS
#define TERMS 4
#endif

#define ALL        ((1 << NODES) - 1)
#define IN(s, n)   (((s) >> (n)) & 1)
#define MAJORITY(s) (2 * (IN(s, 0) + IN(s, 1) + IN(s, 2)) > NODES)

/* A record is the number of its writer's term, which stands for the nonce. Epochs can recur. */
#define BUCKET     NODES
#define IMAGE      (NODES + 1)
#define AT(l, i)   rec[(l) * LSNS + (i)]
#define TAIL(l)    (epochOf[AT(l, size[l] - 1)] * 16 + size[l])
byte rec[(NODES + 2) * LSNS], size[NODES + 2], epochOf[TERMS + 1];

byte term = 1, epoch = 1, owner, insync = ALL;
byte opened = 2;                       /* the set of terms that have an open object */
byte marks[TERMS + 1];                 /* by epoch: the tail from which an owner went on unverified */
byte imageEpoch;                       /* 0: no image yet */
bool running = true, serving = true, attached = true, conflict, reported;

/* Only for the assertions. */
byte setBack, committed[NODES];
bool outage, outvoted;

hidden byte i, n, same, newer, matched, foreign, known;

inline copy(to, from) {
	for (i : 0 .. LSNS - 1) { AT(to, i) = AT(from, i) }
	size[to] = size[from]
}

inline common(a, b) {
	same = 0;
	do
	:: same < size[a] && same < size[b] && AT(a, same) == AT(b, same) -> same++
	:: else -> break
	od;
	skip
}

/* Node x takes the owner's log. */
inline follow(x) {
	common(x, owner);
#ifndef BUG_SILENT_CUT
	for (i : 1 .. TERMS) {
		reported = reported || same < size[x] && marks[i] && TAIL(x) > marks[i] && TAIL(x) / 16 <= i
	}
#endif
	assert(same >= committed[x] || reported || outvoted); /* S4, S5 */
	copy(x, owner);
	committed[x] = size[x]
}

inline commit() {
	AT(owner, size[owner]) = term;
	size[owner]++;
	for (n : 0 .. NODES - 1) {
		if
		:: IN(insync, n) -> follow(n)
		:: else
		fi
	}
	skip
}

/* The nodes in up answer the survey of a restarted owner. */
inline start(up) {
	!running && term < TERMS && (up) <= ALL && IN(up, owner) && MAJORITY(up) && size[owner] < LSNS;
	newer = owner; matched = 0;
	for (n : 0 .. NODES - 1) {
		if
		:: IN((up) & insync, n) && TAIL(n) > TAIL(owner) -> newer = n
		:: IN((up) & insync, n) && TAIL(n) <= TAIL(owner) -> matched = matched | 1 << n
		:: else
		fi
	}
#ifdef BUG_FIRST_MAJORITY
	newer = (MAJORITY(matched) -> owner : newer);
#endif
	if
	:: newer != owner -> owner = newer
	:: else ->
		marks[epoch] = (MAJORITY(matched) -> 0 : TAIL(owner));
		/* The limit of the peers' evidence: a majority was set back, and no intact copy answers. */
		outvoted = outvoted || MAJORITY(matched & setBack) && !((up) & insync & ~setBack);
		term++; epoch++; epochOf[term] = epoch; insync = up; running = true;
		commit()
	fi;
	skip
}

inline attach() {
	running && !attached && !conflict;
	foreign = size[BUCKET] > size[owner];
	for (n : 1 .. TERMS) {
		known = false;
		for (i : 0 .. LSNS - 1) {
#ifdef BUG_NUMBERS_ONLY
			known = known || epochOf[AT(owner, i)] == epochOf[n]
#else
			known = known || AT(owner, i) == n
#endif
		}
		foreign = foreign || IN(opened, n) && (epochOf[n] >= epoch || !known)
	}
	for (i : 0 .. LSNS - 1) {
		foreign = foreign || i < size[BUCKET] && epochOf[AT(owner, i)] > epochOf[AT(BUCKET, i)]
	}
	common(BUCKET, owner);
	if
	:: foreign ->
		assert(setBack);            /* no false alarm */
		assert(!serving || outage); /* S1 */
		conflict = true; serving = false;
#ifndef BUG_CONFLICT_IS_FAILOVER
		reported = true;
#endif
		assert(reported)            /* S3 */
	:: else ->
		assert(same == size[BUCKET]); /* S2 */
		attached = true; serving = true; opened = opened | 1 << term
	fi;
	skip
}

/* If all nodes are set back, the cluster's state may be too. */
inline revert(set, state) {
	!running && imageEpoch && !setBack && (set) <= ALL;
	setBack = set;
	for (n : 0 .. NODES - 1) {
		if
		:: IN(set, n) -> copy(n, IMAGE); committed[n] = size[n]
		:: else
		fi
	}
	if
	:: state ->
		epoch = imageEpoch; insync = ALL;
		for (i : imageEpoch .. TERMS) { marks[i] = 0 }
	:: else
	fi;
	skip
}

active proctype site() {
	d_step { epochOf[1] = 1; commit() }
end:
	do
	:: d_step { serving && size[owner] < LSNS; commit() }
	:: d_step { attached && size[BUCKET] < size[owner]; AT(BUCKET, size[BUCKET]) = AT(owner, size[BUCKET]); size[BUCKET]++ }
	:: d_step { attach() }
	:: d_step { running && !serving && !conflict; serving = true; outage = true }
#ifdef BUG_SERVE_BEFORE_ASKING
	:: d_step { running && !serving && !conflict; serving = true }
#endif
	:: d_step { running; running = false; serving = false; attached = false; conflict = false; outage = false }
	:: d_step { running && !imageEpoch && insync == ALL; copy(IMAGE, owner); imageEpoch = epoch }
	:: d_step { !running && IN(insync, (owner + 1) % NODES); owner = (owner + 1) % NODES }
	:: d_step { !running && IN(insync, (owner + 2) % NODES); owner = (owner + 2) % NODES }
	:: d_step { running && NODES == 3 && insync == ALL; insync = ALL & ~(1 << (owner + 1) % NODES) }
	:: d_step { running && insync != ALL && size[owner] < LSNS; insync = ALL; commit() }
	:: d_step { start(3) }
	:: d_step { start(5) }
	:: d_step { start(6) }
	:: d_step { start(ALL) }
	:: d_step { revert(1, false) }
	:: d_step { revert(2, false) }
	:: d_step { revert(3, false) }
	:: d_step { revert(4, false) }
	:: d_step { revert(5, false) }
	:: d_step { revert(6, false) }
	:: d_step { revert(7, false) }
	:: d_step { revert(ALL, true) }
#ifdef GOAL
	:: GOAL -> assert(!GOAL)
#endif
	od
}
