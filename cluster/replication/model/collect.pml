/*
 * collect.pml: which keys may be deleted. It adds references to the log of bucket.pml: a map,
 * relocation, shared parts, snapshots, rollback, a pinned clone, history and a node with a stale map.
 * README.md lists the rules R1 to R17; each BUG_ switch breaks one.
 *
 * bucket.pml shows that all owners extend one log, so here object l holds the record with LSN l,
 * and checkpoint l covers objects 1 to l. The volume has one block, at most one snapshot at a time,
 * one anchor and one clone. Owner 0 is replaced by owner 1, but checkpoints and collects for ever.
 *
 * A key is doomed once a DELETE for it was sent. From then on each read may find it or not, which
 * covers late and repeated DELETEs, late PUTs and fences on collected keys.
 */

#ifndef LSNS
#define LSNS 5                        /* at most 7: sets of LSNs are bytes */
#endif
#define BIT(l)      (1 << (l))
#define HAS(set, l) (((set) >> (l)) & 1)
#define UPTO(l)     (BIT((l) + 1) - 2)

/* ---- the log, and the volume after each record ---- */
mtype = { WRITE, TRIM, MOVE, SNAP, UNSNAP, ROLLBACK, PIN, UNPIN, ANCHOR, UNANCHOR };
mtype op[8];
byte arg[8];                          /* the snapshot of a ROLLBACK */
byte payload[8];                      /* a write's content is its LSN; 0 is zeros */
byte truth[8];                        /* what a read must return */
byte loc[8];                          /* the map: the object that holds the block, or 0 */
byte snap[8], pin[8];                 /* LSN of the live and of the pinned snapshot, or 0 */
byte last, stored;                    /* the journal's end and the object watermark */

#ifdef HISTORY
byte anchor[8];                       /* LSN of the live anchor, or 0 */
byte held[8], shown[8];               /* a snapshot's map, and what a read of it must return */
#define HELD(s)  held[s]
#define SHOWN(s) shown[s]
#else
#define HELD(s)  loc[s]
#define SHOWN(s) truth[s]
#endif

/* ---- the other keys ---- */
byte sent, arrived;                   /* checkpoint manifests */
byte built;                           /* snapshot manifests */
byte part[8], snapshotPart[8];        /* the part that each manifest refers to */
byte doomedData, doomedManifest, doomedSnapshot;
int parts, doomedPart;

/* Checkpoint l writes part l. A snapshot's part has the owner in its key. */
#define PART_OF(s)    (8 + 8 * owner + (s))
#define PARTS_UPTO(l) (UPTO(l) | (UPTO(l) << 8) | (UPTO(l) << 16))
#ifdef BUG_RECORDED_BASE
byte base[8];
#endif
#ifdef BUG_SNAPSHOT_KEY_REUSED
#define SNAPSHOT_DOOMED(s) (doomedSnapshot != 0)
#else
#define SNAPSHOT_DOOMED(s) HAS(doomedSnapshot, s)
#endif

/* ---- owners, clone and follower ---- */
bit owner;
byte cut;                             /* the last LSN before owner 0's fence */
byte previous[2];                     /* each owner's latest checkpoint attempt */
byte chain[2];                        /* the part of its latest attempt, checkpoint or snapshot */
byte snapped[2];                      /* its latest snapshot attempt */
#define END(w) ((w) == owner -> stored : cut)

mtype = { ABSENT, CREATING, SHARING, FLATTENED, INDEPENDENT };
mtype clone = ABSENT;
byte origin;                          /* the clone's snapshot */

byte followed, followerLoc;
bit loading;
#ifdef SHARED
byte merged[2];                       /* each owner's merged layer that no checkpoint has yet */
byte followerBase;                    /* the checkpoint whose part the follower has yet to fetch */
#endif

hidden byte i, j, k, a, b, keepData, keepManifest, keepSnapshot, ok;
hidden int keepPart;

inline retained() {
	a = 0; b = 0;
	for (i : 1 .. LSNS) { if :: HAS(arrived, i) -> a = b; b = i :: else fi }
	skip
}

/* ==== records ==== */
#define ROOM (last == stored && last < LSNS)
inline append(kind) {
	last++; op[last] = kind;
	truth[last] = truth[stored]; loc[last] = loc[stored];
	snap[last] = snap[stored]; pin[last] = pin[stored];
#ifdef HISTORY
	anchor[last] = anchor[stored];
#endif
	printf("owner %d journals LSN %d: %e\n", owner, last, op[last])
}
inline Write() { d_step {
	ROOM -> append(WRITE); payload[last] = last; truth[last] = last; loc[last] = last
} }
inline Trim() { d_step { ROOM && loc[last] -> append(TRIM); truth[last] = 0; loc[last] = 0 } }

/* The source was read at any earlier time. The block moves only if it still has that write's LSN. */
inline Move(l) { d_step {
	ROOM && l <= stored && loc[l] == l ->
	append(MOVE); payload[last] = payload[l];
#ifdef BUG_RELOCATE_UNCONDITIONALLY
	loc[last] = last
#else
	loc[last] = (payload[loc[last]] == payload[l] -> last : loc[last])
#endif
} }
inline Snap() { d_step {
	ROOM && loc[last] && !snap[last] ->
	append(SNAP); snap[last] = last;
#ifdef HISTORY
	held[last] = loc[last]; shown[last] = truth[last];
#endif
#ifdef BUG_RECORDED_BASE
	retained(); base[last] = b
#endif
} }
inline Unsnap() { d_step { ROOM && snap[last] -> append(UNSNAP); snap[last] = 0 } }
#ifdef BUG_ROLLBACK_TO_DELETED
#define LIVE(s) true
#else
#define LIVE(s) (snap[last] == (s))
#endif
inline Rollback(s) { d_step {
	ROOM && HAS(built, s) && LIVE(s) ->
	append(ROLLBACK); arg[last] = s; truth[last] = SHOWN(s); loc[last] = HELD(s)
} }
#ifdef HISTORY
inline Anchor() { d_step { ROOM && !anchor[last] -> append(ANCHOR); anchor[last] = last } }
inline Unanchor() { d_step { ROOM && anchor[last] -> append(UNANCHOR); anchor[last] = 0 } }

/* A snapshot of the state after record t: the anchor's map, and the writes since. Relocations are skipped. */
#ifdef BUG_PAST_OF_DELETED_ANCHOR
#define ANCHORED(t) anchor[t]
#else
#define ANCHORED(t) (anchor[t] && anchor[t] == anchor[last])
#endif
inline Past(t) { d_step {
	ROOM && !snap[last] && t <= stored && ANCHORED(t) ->
	ok = true; j = loc[anchor[t]];
	for (i : anchor[t] .. t) {
		if
		:: op[i] == WRITE -> j = i
		:: op[i] == TRIM -> j = 0
#ifndef BUG_REPLAY_PAST_ROLLBACK
		:: op[i] == ROLLBACK -> ok = false
#endif
		:: else
		fi
	}
	if
	:: ok -> append(SNAP); snap[last] = last; held[last] = j; shown[last] = truth[t]; printf("it holds LSN %d\n", t)
	:: else
	fi
} }
#endif
#ifdef PARTS
#define STORABLE (op[last] != SNAP || HAS(built, last))    /* the manifest goes first */
#else
#define STORABLE true
#endif
inline Store() { d_step { stored < last && STORABLE -> stored++; printf("object %d is stored\n", stored) } }

/* A restore loses the journal. A failover is the case where owner 1 appends the record again. */
inline Takeover() { d_step {
	owner == 0 ->
	if
	:: last > stored ->
		built = built & ~BIT(last);   /* the new owner's manifest has another key */
		snapshotPart[last] = 0;
#ifdef HISTORY
		anchor[last] = 0; held[last] = 0; shown[last] = 0;
#endif
		op[last] = 0; arg[last] = 0; payload[last] = 0; truth[last] = 0;
		loc[last] = 0; snap[last] = 0; pin[last] = 0; last = stored
	:: else
	fi;
	owner = 1; cut = stored;
#ifdef BUG_REUSE_ACROSS_EPOCHS
	retained(); chain[1] = part[b];
#endif
	printf("owner 1 takes over after LSN %d\n", cut)
} }

/* ==== checkpoints and snapshot manifests ==== */
#ifdef PARTS
#define WRITER(l) (owner == 1 && (l) > cut)
#define DUE(l)    ((l) <= stored && (l) > previous[WRITER(l)] && (l) + 1 >= snapped[WRITER(l)])
#ifdef BUG_WHOLE_BESIDE_SNAPSHOT
#define MOVED(l)  true
#else
#define MOVED(l)  ((l) + 1 > snapped[WRITER(l)])           /* since the latest snapshot attempt */
#endif
#ifdef BUG_SHARE_DELETED_SNAPSHOT
#define SOURCE(l) (snap[l] -> snap[l] : snapped[0] * (snapped[0] <= (l) && op[snapped[0]] == SNAP))
#else
#define SOURCE(l) (snap[l] -> snap[l] : pin[l])
#endif
inline send(l, p) {
	part[l] = p; parts = parts | BIT(part[l]); sent = sent | BIT(l);
	previous[WRITER(l)] = l; chain[WRITER(l)] = part[l];
#if defined(SHARED) && !defined(BUG_MERGE_BESIDE_CHECKPOINTS)
	merged[WRITER(l)] = 0;
#endif
	printf("checkpoint %d is sent, with part %d\n", l, part[l])
}
inline Checkpoint(l) { d_step { DUE(l) && MOVED(l) -> send(l, l) } }
inline Reuse(l) { d_step {
	DUE(l) && chain[WRITER(l)] ->
#ifdef BUG_REUSE_AFTER_FAILURE
	retained(); k = (b && WRITER(b) == WRITER(l) -> part[b] : chain[WRITER(l)]);
#else
	k = chain[WRITER(l)];
#endif
	send(l, k)
} }
inline Derive(l) { d_step { DUE(l) && MOVED(l) && SOURCE(l) -> k = snapshotPart[SOURCE(l)]; send(l, k) } }

#ifdef SHARED
/* Before its first attempt, the new owner takes over the part of the newest checkpoint. */
inline Inherit() { d_step {
	owner == 1 && !chain[1] && arrived ->
	retained();
#ifdef BUG_INHERIT_FROM_ANY_CHECKPOINT
	for (i : 1 .. LSNS) { if :: HAS(arrived, i) && i < b -> b = i :: else fi }
#endif
	chain[1] = part[b]; printf("owner 1 inherits part %d\n", chain[1])
} }
inline Merge(l) { d_step {
	DUE(l) && MOVED(l) && chain[WRITER(l)] && !merged[WRITER(l)] ->
	merged[WRITER(l)] = l; parts = parts | BIT(l); printf("layers are merged into part %d\n", l)
} }
inline UseMerged(l) { d_step {
	DUE(l) && MOVED(l) && merged[WRITER(l)] && merged[WRITER(l)] <= l -> k = merged[WRITER(l)]; send(l, k)
} }
#endif

#define UNBUILT (op[last] == SNAP && !HAS(built, last))
inline build(p) {
	snapshotPart[last] = p; parts = parts | BIT(snapshotPart[last]); built = built | BIT(last);
	snapped[owner] = last; chain[owner] = snapshotPart[last];
	printf("snapshot %d gets its manifest, with part %d\n", last, chain[owner])
}
inline BuildWithParts() {
	if
	:: d_step { UNBUILT -> build(PART_OF(last)) }
	:: d_step { UNBUILT && chain[owner] -> build(chain[owner]) }
	:: d_step { UNBUILT && pin[last] -> build(snapshotPart[pin[last]]) }
#ifdef SHARED
	:: d_step { UNBUILT && merged[owner] -> build(merged[owner]) }
#endif
#ifdef BUG_SNAPSHOT_BESIDE_CHECKPOINT
	:: d_step { UNBUILT && arrived -> retained(); build(part[b]) }
#endif
	fi
}
#define SENT(l) HAS(sent, l)
#else
#define SENT(l) ((l) <= stored)       /* a checkpoint of any stored LSN may be in flight */
#endif
inline Arrive(l) { d_step {
	SENT(l) && !HAS(arrived, l) -> arrived = arrived | BIT(l); printf("checkpoint %d arrives\n", l)
} }
inline Build(s) { d_step {
	op[s] == SNAP && !HAS(built, s) ->
	built = built | BIT(s); printf("snapshot %d gets its manifest\n", s)
} }

/* ==== the clone ==== */
#ifdef BUG_CLONE_BEFORE_PIN_STORED
#define PINNED pin[last]
#else
#define PINNED (pin[last] && pin[stored])
#endif
#if defined(BUG_UNPIN_WITHOUT_TOMBSTONE)
#define RELEASED (clone == INDEPENDENT || clone == CREATING)
#elif defined(BUG_UNPIN_AT_FLATTEN)
#define RELEASED (clone == INDEPENDENT || clone == FLATTENED)
#else
#define RELEASED (clone == INDEPENDENT)
#endif
inline Pin() { d_step {
	ROOM && clone == ABSENT && !pin[last] && HAS(built, snap[last]) -> append(PIN); pin[last] = snap[last]
} }
inline Unpin() { d_step { ROOM && pin[last] && RELEASED -> append(UNPIN); pin[last] = 0 } }
inline CloneStep() {
	if
	:: d_step { clone == ABSENT && PINNED -> clone = CREATING; origin = pin[last]; printf("the origin is sent\n") }
	:: d_step { clone == CREATING -> clone = SHARING; printf("the origin arrives\n") }
	:: d_step { clone == SHARING -> clone = FLATTENED; printf("the clone is flat, its checkpoints are not\n") }
	:: d_step { origin -> clone = INDEPENDENT; origin = 0; printf("the clone has a tombstone or flat checkpoints\n") }
	fi
}

/* ==== collection ==== */
inline keep_snapshot(s) {
	keepSnapshot = keepSnapshot | BIT(s); keepData = keepData | BIT(HELD(s));
#ifndef BUG_SNAPSHOT_PARTS_IGNORED
	keepPart = keepPart | BIT(snapshotPart[s]);
#endif
	if
	:: s && !HAS(built, s) ->
#if defined(BUG_RECORDED_BASE)
		keepManifest = keepManifest | BIT(base[s]);
		keepData = keepData | (UPTO(s) & ~UPTO(base[s]))
#elif defined(BUG_UNBUILT_SNAPSHOT_IGNORED)
		skip
#else
		ok = false
#endif
	:: else
	fi
}
inline keep(c) {
	keepData = keepData | BIT(loc[c]); keepPart = keepPart | BIT(part[c]);
#if defined(BUG_ROOTS_FROM_MEMORY)
	k = (c <= END(0) -> c : END(0));
#elif defined(BUG_RELEASE_AT_WATERMARK)
	k = stored;
#else
	k = c;
#endif
#ifdef HISTORY
#ifdef BUG_ANCHOR_FROM_MEMORY
	i = anchor[END(0)];
#else
	i = anchor[k];
#endif
	keepData = keepData | BIT(loc[i]);
#ifndef BUG_WINDOW_COLLECTED
	keepData = keepData | (i -> UPTO(LSNS) & ~UPTO(i - 1) : 0);
#endif
#endif
#ifndef BUG_PIN_IGNORED
	keep_snapshot(pin[k]);
#endif
#ifdef BUG_ROOTS_BY_LISTING
	k = (HAS(doomedSnapshot, snap[k]) -> 0 : k);
#endif
	keep_snapshot(snap[k])
}

/* Either owner collects with checkpoint c as the older one. Its listing may be of any age. */
inline Collect(c) { d_step {
	HAS(arrived, c) && (arrived >> (c + 1)) ->
	ok = true; keepData = 0; keepManifest = BIT(c); keepPart = 0; keepSnapshot = 0;
	j = c + 1;
	do :: !HAS(arrived, j) -> j++ :: else -> break od;
	keep(j);
#ifndef BUG_NEWEST_CHECKPOINT_ONLY
	keep(c);
#endif
	if
	:: ok ->
		doomedData = doomedData | (UPTO(c) & ~keepData);
		doomedManifest = doomedManifest | (arrived & UPTO(c) & ~keepManifest);
#if defined(SHARED) && !defined(BUG_LAYERS_OF_FORMER_OWNER_DELETED)
		keepPart = (WRITER(c) == owner -> keepPart : parts);
#endif
#ifdef BUG_SWEEP_BEYOND_CHECKPOINT
		k = LSNS;
#else
		k = c;
#endif
		doomedPart = doomedPart | (parts & PARTS_UPTO(k) & ~keepPart);
		doomedSnapshot = doomedSnapshot | (built & UPTO(k) & ~keepSnapshot);
		printf("collection with checkpoints %d and %d\n", c, j)
	:: else
	fi
} }

/* ==== a node whose map lags behind its journal ==== */
inline Follow() { d_step {
	!loading && followed < stored ->
	followed++;
	if
	:: op[followed] == WRITE || (op[followed] == MOVE && payload[followerLoc] == payload[followed]) -> followerLoc = followed
	:: op[followed] == TRIM -> followerLoc = 0
	:: op[followed] == ROLLBACK -> followerLoc = HELD(arg[followed])
	:: else
	fi;
	printf("the follower applies object %d\n", followed)
} }
inline Reset(c) { d_step {
	HAS(arrived, c) && c > followed && (loading || HAS(doomedData, followed + 1)) ->
	loading = 1; followed = c; followerLoc = 0; printf("the follower starts to load checkpoint %d\n", c)
} }
#ifdef SHARED
inline Loaded() { d_step { loading -> loading = 0; followerLoc = loc[followed]; followerBase = followed } }

/* A part that is gone is replaced by that of a newer checkpoint, once the follower has reached it. */
inline Fetch() { d_step {
	!loading && followerBase ->
	retained();
	if
	:: !HAS(doomedPart, part[followerBase]) -> followerBase = 0
#ifdef BUG_MISSING_PART_IS_EMPTY
	:: else -> followerBase = 0; followerLoc = 0
#else
	:: else -> assert(b > followerBase); followerBase = (b <= followed -> b : followerBase)
#endif
	fi
} }
#else
inline Loaded() { d_step { loading -> loading = 0; followerLoc = loc[followed] } }
#endif

/* The node takes over and serves a read before it has caught up. */
inline check_read() {
#ifdef BUG_READ_WHILE_LOADING
	ok = true;
#else
	ok = !loading;
#endif
	for (i : followed + 1 .. last) {
		if
		:: op[i] == WRITE || op[i] == TRIM -> ok = false    /* served from the journal */
#ifndef BUG_READ_PAST_ROLLBACK
		:: op[i] == ROLLBACK -> ok = false                  /* waits */
#endif
		:: else
		fi
	}
	assert(!ok || payload[followerLoc] == truth[last]);                                  /* O5 */
#ifdef BUG_NO_SECOND_LOOKUP
	assert(!ok || !HAS(doomedData, followerLoc))
#else
	assert(!ok || !HAS(doomedData, followerLoc) || followerLoc != loc[stored])
#endif
}

/* ==== invariants ==== */
#define LOADABLE(c)      (!HAS(doomedManifest, c) && !HAS(doomedPart, part[c]))
#define REPLAYABLE(c, l) ((doomedData & UPTO(l) & ~UPTO(c)) == 0)
inline check_snapshot(s) {
	ok = (s == 0 || (HAS(built, s) && !SNAPSHOT_DOOMED(s) && !HAS(doomedPart, snapshotPart[s])));
	for (k : 0 .. s) {
		ok = ok || (!HAS(built, s) && (k == 0 || HAS(arrived, k)) && LOADABLE(k) && REPLAYABLE(k, s))
	}
	assert(ok && !HAS(doomedData, HELD(s)) && payload[HELD(s)] == SHOWN(s))              /* O2 */
}
inline Check() { d_step {
	assert(payload[loc[last]] == truth[last]);                                           /* O6 */
	retained();
	assert(LOADABLE(a) && LOADABLE(b) && REPLAYABLE(a, stored));                         /* O2, O4 */
	for (j : a .. last) {
		assert(!HAS(doomedData, loc[j]));                                                /* O3 */
		if :: j > a && op[j] == ROLLBACK -> check_snapshot(arg[j]) :: else fi
	}
	check_snapshot(snap[stored]);
#ifdef HISTORY
	j = anchor[stored];
	assert(!j || (!HAS(doomedData, loc[j]) && REPLAYABLE(j - 1, stored)));               /* O9 */
#endif
	if :: clone == SHARING || clone == FLATTENED -> check_snapshot(origin) :: else fi;
#ifdef FOLLOWER
	check_read();
#endif
#ifdef GOAL
	assert(!(GOAL));
#endif
	skip
} }

#define EACH(A) :: A(1) :: A(2) :: A(3) :: A(4) :: A(5) :: A(6) :: A(7)

init {
	do
	:: Check()
	:: Write()
	:: Store()
	EACH(Arrive)
	EACH(Collect)
#ifdef TAKEOVER
	:: Takeover()
#endif
#ifdef RELOCATION
	:: Trim()
	EACH(Move)
#endif
#ifdef PARTS
	EACH(Checkpoint)
	EACH(Reuse)
	EACH(Derive)
#endif
#ifdef SHARED
	:: Inherit()
	:: Fetch()
	EACH(Merge)
	EACH(UseMerged)
#endif
#ifdef SNAPSHOTS
	:: Snap()
	:: Unsnap()
#ifdef PARTS
	:: BuildWithParts()
#else
	EACH(Build)
#endif
	EACH(Rollback)
#endif
#ifdef HISTORY
	:: Anchor()
	:: Unanchor()
	EACH(Past)
#endif
#ifdef CLONE
	:: Pin()
	:: Unpin()
	:: CloneStep()
#endif
#ifdef FOLLOWER
	:: Follow()
	:: Loaded()
	EACH(Reset)
#endif
	od
}
