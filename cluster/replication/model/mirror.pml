/*
 * mirror.pml: a second bucket that follows the first, under collection, failover and promotion.
 * README.md lists the rules M1 to M8; each BUG_ switch breaks one.
 *
 * As in collect.pml, all owners extend one log, and checkpoint l covers objects 1 to l. Object 1
 * holds cold data, and each later one overwrites the one before. Two uploads may be in flight.
 * A failover or outage interrupts the copier at any step, and its requests arrive at any later time.
 */

#ifndef LSNS
#define LSNS 5                        /* at most 6: sets of LSNs are bytes */
#endif
#define BIT(l)      (1 << (l))
#define HAS(set, l) (((set) >> (l)) & 1)
#define UPTO(l)     (BIT((l) + 1) - 2)
#define NEEDS(l)    (UPTO(l) & (2 | BIT(l)))

/* ---- the first bucket ---- */
byte last, older, newer;              /* the end of the log, and the retained checkpoints */
byte source;                          /* its objects */
byte recorded;                        /* the deletions that the gateway has recorded */

/* ---- the mirror ---- */
byte data, temp, fence, manifests;    /* what its keys hold */
byte announced;                       /* manifests that a crossing may have sent */
byte sentData, sentManifests;         /* PUTs that may still arrive */
#define FREE(l) (!HAS(data | temp | fence, l))

/* ---- the copier ---- */
mtype = { CATCH_UP, CLOSE, BEHIND, PUBLISH, EXTEND, STREAM };
mtype phase = CATCH_UP;
byte target;                          /* the checkpoint that it crosses to */
byte mark;                            /* the watermark; the highest ever shown is in shown */
byte shown;

/* ---- a site that is promoted in the mirror ---- */
bool promoted, ownCheckpoint;
byte base, baseNeeds;

byte from, end, k;                    /* scratch */

/* read finds the newest checkpoint of the mirror, and the end of its log. */
inline read() {
	from = LSNS;
	do :: from > 0 && !HAS(manifests, from) -> from-- :: else -> break od;
	end = from;
	do :: HAS(data, end + 1) -> end++ :: else -> break od
}

/* M8: openEnd finds an end of the log that is not closed, as read from the newest or an announced checkpoint. */
#ifdef BUG_NO_ANNOUNCEMENT
#define STARTS(l) (l == from)
#else
#define STARTS(l) (l == from || HAS(announced, l))
#endif
inline openEnd() {
	read();
	k = from;
	do
	:: k < target ->
		end = k;
		do :: HAS(data, end + 1) -> end++ :: else -> break od;
		if :: STARTS(k) && end < target && !HAS(temp, end + 1) -> break :: else -> k++ fi
	:: else -> end = target; break
	od
}

inline done() {
	read();
	if
	:: !promoted ->
		assert((NEEDS(from) & ~data) == 0);                     /* the checkpoint is complete */
		assert(!FREE(end + 1) || (data & ~UPTO(end + 2)) == 0); /* a hole is no proof of a loss */
		assert(end >= shown)
	:: else ->
		assert((baseNeeds & ~data) == 0);
		assert(ownCheckpoint || end == base && !FREE(end + 1))  /* readers reach the new epoch */
	fi;
	shown = (mark > shown && !promoted -> mark : shown);
#ifdef GOAL
	assert(!(GOAL));
#endif
	from = 0; end = 0; k = 0
}

#define EACH(step) step(1) step(2) step(3) step(4) step(5) step(6)
#define DEAD(l, a, b) (l <= a && !HAS(NEEDS(a) | NEEDS(b), l))

#define COLLECT(l) :: d_step { HAS(source, l) && DEAD(l, older, newer) -> source = source & ~BIT(l); recorded = recorded | BIT(l) }
#define VANISH(l)  :: d_step { HAS(source, l) && (source | recorded) == UPTO(last) -> source = source & ~BIT(l) }

#define ARRIVE(l) \
	:: d_step { HAS(sentData, l) -> sentData = sentData & ~BIT(l); data = (FREE(l) -> data | BIT(l) : data); done() } \
	:: d_step { HAS(sentManifests, l) -> sentManifests = sentManifests & ~BIT(l); manifests = manifests | BIT(l); done() }

/* M1: an upload is repeated only after those that had ended when it began. */
#ifdef BUG_ANY_ORDER
#define IN_ORDER(l) true
#else
#define IN_ORDER(l) (l <= mark + 2)
#endif
#ifdef BUG_MANIFEST_FIRST
#define COVERED(l) true
#else
#define COVERED(l) (l <= mark)
#endif
#define REPLAY(l) \
	:: d_step { phase == STREAM && l > mark && l <= last && IN_ORDER(l) -> sentData = sentData | BIT(l) } \
	:: d_step { phase == STREAM && l == newer && COVERED(l) -> sentManifests = sentManifests | BIT(l) }

#define COPY_BEHIND(l) :: d_step { phase == BEHIND && l <= target && HAS(source, l) && FREE(l) -> data = data | BIT(l); done() }

/* M4 to M6: a deletion needs a record, must be dead by the mirror's own roots, and stops at a promotion. */
#ifdef BUG_DELETE_WHAT_SOURCE_LACKS
#define DUE(l) (!HAS(source, l))
#else
#define DUE(l) HAS(recorded, l)
#endif
#ifdef BUG_DELETE_AFTER_PROMOTION
#define OURS true
#else
#define OURS (!promoted)
#endif
inline sweep(l) {
	read();
	k = (from > 0 -> from - 1 : 0);
	do :: k > 0 && !HAS(manifests, k) -> k-- :: else -> break od;
	if
#ifdef BUG_DELETE_BY_SOURCE_ROOTS
	:: true
#else
	:: DEAD(l, k, from)
#endif
		-> assert(HAS(recorded, l) && !promoted); data = data & ~BIT(l)
	:: else
	fi;
	done()
}
#define SWEEP(l) :: d_step { HAS(data, l) && DUE(l) && OURS -> sweep(l) }

inline close(continues) {
	openEnd();
	if
	:: end >= target -> phase = BEHIND
	:: end < target && HAS(fence, end + 1) -> phase = CATCH_UP
	:: end < target && FREE(end + 1) && continues -> data = data | (source & BIT(end + 1))
	:: else ->
#ifdef BUG_NO_TEMPORARY_FENCE
		phase = BEHIND
#else
		temp = temp | BIT(end + 1)
#endif
	fi;
	done()
}

active proctype world() {
	do
	:: d_step { last < LSNS -> last++; source = source | BIT(last) }
	:: d_step { last > newer -> older = newer; newer = last }
	EACH(COLLECT)
#ifdef VANISHING
	EACH(VANISH)
#endif
	EACH(ARRIVE)
	EACH(COPY_BEHIND)
#ifndef CROSSINGS_ONLY
	EACH(REPLAY)
	EACH(SWEEP)
#endif

	/* M2: the watermark passes only objects that are known to be ours. */
#ifdef BUG_TAKEN_IS_STORED
	:: d_step { phase == STREAM && mark < last && !FREE(mark + 1) -> mark++; done() }
#else
	:: d_step { phase == STREAM && HAS(data, mark + 1) -> mark++; done() }
#endif

	/* A failover, an outage or a full queue. */
	:: d_step { phase != CATCH_UP -> phase = CATCH_UP; mark = 0; target = 0 }

	/* M3: a catch-up crosses to a newer checkpoint behind a temporary fence. */
	:: d_step { phase == CATCH_UP && !promoted ->
		read();
		if :: newer > from -> target = newer; phase = CLOSE :: else -> phase = EXTEND fi;
		done() }
	:: d_step { phase == CLOSE -> close(HAS(source, end + 1)) }
	:: d_step { phase == CLOSE -> close(HAS(NEEDS(target), end + 1)) } /* it may stop at a change of the snapshots */
	:: d_step { phase == BEHIND && (NEEDS(target) & ~data) == 0 && !promoted ->
		announced = announced | (temp -> BIT(target) : 0); phase = PUBLISH }
	:: d_step { phase == PUBLISH -> manifests = manifests | BIT(target); target = 0; phase = EXTEND; done() }
	:: d_step { phase == PUBLISH -> sentManifests = sentManifests | BIT(target); target = 0; phase = CATCH_UP }
	:: d_step { phase == EXTEND ->
		read();
		if
		:: temp & UPTO(from) -> temp = temp & ~UPTO(from); announced = announced & ~UPTO(from)
		:: else ->
			if
			:: end == last && temp == 0 -> mark = end; phase = STREAM
			:: end < last && FREE(end + 1) -> data = data | (source & BIT(end + 1))
			:: else
			fi
		fi;
		done() }

	/* M7: a restore that ends at a temporary fence writes a checkpoint. */
	:: d_step { !promoted ->
		read();
		promoted = true; base = end; baseNeeds = NEEDS(from) | (UPTO(end) & ~UPTO(from));
#ifndef BUG_NO_CHECKPOINT_AT_PROMOTION
		ownCheckpoint = HAS(temp, end + 1);
#endif
		fence = (FREE(end + 1) -> BIT(end + 1) : 0);
		done() }
	od
}
