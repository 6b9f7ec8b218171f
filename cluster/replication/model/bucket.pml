/*
 * bucket.pml: destage, the fence at the object store, checkpoints, garbage collection and restore of one volume
 * (objectstore/volumelog/DESIGN.md).
 *
 * Writers 0, 1, 2 are the owners of epochs 1, 2, 3 in the volume's cluster; each goes on acting for ever (no clock,
 * no lease). Writer 3 is a restore into another cluster, which knows nothing but the bucket. What the nodes of the
 * first cluster agree on is taken from replication.pml: an owner commits LSNs at `quorum` only while it is the newest,
 * and a new owner's journal holds all that was committed before it.
 *
 * The store is linearizable per key: put-if-absent, get, delete; nothing is atomic over two keys. A PUT once sent may
 * arrive at any later time, or again (a retry), also after garbage collection has deleted what the first one made.
 *
 * Key (e, s) is log/<epoch>/<seq>. (e, 0) is the object that opens an epoch: it names the writer, the generation and
 * the LSN that the epoch continues from. Every other object of the model holds one record: its LSN follows from its
 * place; its tag is the writer that first wrote the record.
 *
 * LATE_DELETES lets a DELETE arrive at any later time, and again, whatever the key holds by then.
 * FOLLOWER adds a replica that reads the log at any pace. Any data object before the newest
 * checkpoint may go here; collect.pml decides which of them must stay.
 * STANDBY makes writer 3 a standby site: it reads to the end of the log, which no owner has confirmed, and its
 * restore continues from there instead of from a checkpoint. It needs RESTORE.
 */

#ifndef CLUSTER
#define CLUSTER 3                     /* owners in the first cluster: writers 0..CLUSTER-1 */
#endif
#ifndef EPOCHS
#define EPOCHS 3
#endif
#ifndef LSNS
#define LSNS 3
#endif
#ifndef SEQS
#define SEQS (LSNS + 2)               /* open, records, fence */
#endif
#define WINDOW 2                      /* PUTs in flight */
#define WRITERS 4
#define OTHER 3                       /* the restore */

/* ---- the bucket ------------------------------------------------------------------------------------------------ */
#define NONE  0
#define FENCE 1
#define OPEN  2
#define DATA  3
#define MAKE(kind, w, tag) ((kind) + 4 * (w) + 16 * (tag))
#define KIND(o)   ((o) & 3)
#define WRITER(o) (((o) >> 2) & 3)
#define TAG(o)    ((o) >> 4)
byte objs[EPOCHS * SEQS];
#ifdef BUG_KEY_WITHOUT_EPOCH
#define OBJ(e, s) objs[s]
#else
#define OBJ(e, s) objs[((e) - 1) * SEQS + (s)]
#endif
/* The newest checkpoint: it holds all LSNs up to ckl; the log goes on at key (cke, cks). */
byte cke = 1, cks = 0, ckl = 0;
bit  ckother;                         /* made by the other cluster (its generation is in it) */

/* ---- the first cluster (see replication.pml) ------------------------------------------------------------------- */
byte newest = 0;                      /* the writer that Raft names */
byte clen;                            /* committed LSNs */
byte ctag[LSNS];                      /* by whom */

/* ---- the writers ----------------------------------------------------------------------------------------------- */
#define IDLE 0
#define FENCING 1
#define RUNNING 2
#define STOPPED 3
byte phase[WRITERS];
byte epoch[WRITERS];
byte base[WRITERS];                   /* LSNs in its journal when it took over */
byte mine[WRITERS];                   /* LSNs it may destage: committed */
byte fe[WRITERS], fs[WRITERS], fl[WRITERS]; /* fencing: next key to look at, LSN read so far */
byte start[WRITERS];                  /* the LSN its epoch continues from */
byte first[WRITERS];                  /* its first key */
byte sent[WRITERS];                   /* keys below this were sent */
byte stored[WRITERS];                 /* bit s: the PUT of key s succeeded (the reply may be on its way) */
byte mark[WRITERS];                   /* its `object` watermark: keys below this are known to be stored */
byte ckpt[WRITERS];                   /* checkpoint sent, not arrived: the key where its log goes on; 0 = none */

#ifdef BUG_NO_OPEN_OBJECT
#define SHIFT 1
#else
#define SHIFT 0
#endif
#define LSNOF(w, s)  (start[w] + (s) - first[w] + SHIFT)
#define TAGOF(w, l)  ((l) > base[w] -> (w) : ctag[(l) - 1])

/* ---- history --------------------------------------------------------------------------------------------------- */
byte olog[LSNS];                      /* the record reported to be at level `object`, per LSN */
byte olen;
#ifdef GOALS
byte seen;                            /* bits: 1 a collected object came back, 2 a fence was found misplaced */
#endif

byte i, o, e1, s1, l1, t1;
byte re = 1, rs, rl;                  /* a follower's next key, and the LSN of its map */
byte rtag[LSNS];                      /* a standby's map: the record that it holds, per LSN */

/* The record that belongs at LSN l, in the lineage that goes on. */
#define REOPENED     (phase[OTHER] == RUNNING)
#define LINEAGE(l)   (REOPENED && (l) > start[OTHER] -> OTHER : ctag[(l) - 1])
#define LINEAGEEND   (REOPENED -> mine[OTHER] : clen)
#ifdef BUG_DESTAGE_BEFORE_COMMIT
#define ALLOWAHEAD   true              /* let it be, and see what becomes of it */
#else
#define ALLOWAHEAD   false
#endif

/* Read the bucket alone, from the newest checkpoint: a prefix of the lineage (P2) that holds all that was ever said to be
 * at level `object` (P1, P4). */
inline Restore() { d_step { true ->
	e1 = cke; s1 = cks; l1 = ckl;
	do
	:: e1 > EPOCHS || s1 >= SEQS -> break
	:: else ->
		o = OBJ(e1, s1);
		if
		:: KIND(o) == DATA ->
			assert(LSNOF(WRITER(o), s1) == l1 + 1);                         /* P2: no gap, no repetition */
			l1++;
			assert((l1 <= LINEAGEEND && TAG(o) == LINEAGE(l1)) || (l1 > LINEAGEEND && ALLOWAHEAD)); /* P2: of the lineage that goes on */
			assert(l1 > olen || olog[l1 - 1] == TAG(o));                    /* P1 */
			s1++
		:: KIND(o) == OPEN -> s1++
#ifdef BUG_KEY_WITHOUT_EPOCH
		:: KIND(o) == FENCE -> s1++
		:: else -> break
#else
		:: KIND(o) == FENCE -> e1++; s1 = 0
		:: else ->
			if                                                              /* a missing fence is read as an end */
			:: e1 < EPOCHS && s1 < SEQS -> if :: OBJ(e1 + 1, 0) != NONE -> e1++; s1 = 0 :: else -> break fi
			:: else -> break
			fi
#endif
		fi
	od;
	assert(l1 >= olen);                                                     /* P1, P4 */
	o = 0; e1 = 0; s1 = 0; l1 = 0
} }

/* Writer w says that all LSNs up to l are at level `object`. */
inline claim(w, l) {
	for (l1 : 1 .. LSNS) {
		if
		:: l1 <= l && l1 <= olen -> assert(olog[l1 - 1] == TAGOF(w, l1))    /* P4: one record per LSN */
		:: l1 <= l && l1 > olen -> olog[l1 - 1] = TAGOF(w, l1); olen = l1
		:: else
		fi
	}
	l1 = 0
}

/* A writer stops where it meets another cluster's generation. */
#ifdef BUG_NO_GENERATION
#define FOREIGN(w, o) false
#define FOREIGNCKPT(w) false
#else
#define FOREIGN(w, o) (KIND(o) == OPEN && WRITER(o) == OTHER && (w) != OTHER)
#define FOREIGNCKPT(w) (ckother && (w) != OTHER)
#endif
inline load_map() {
	for (l1 : 1 .. LSNS) { rtag[l1 - 1] = (l1 <= ckl -> olog[l1 - 1] : 0) }
	l1 = 0
}
inline from_checkpoint(w) {
	fe[w] = cke; fs[w] = cks; fl[w] = ckl;
#ifdef STANDBY
	if :: w == OTHER -> load_map() :: else fi;
#endif
	if :: cke >= epoch[w] || FOREIGNCKPT(w) -> phase[w] = STOPPED :: else fi
}

/* ==== commits and takeovers (replication.pml) ==================================================================== */
#ifdef BUG_DESTAGE_BEFORE_COMMIT
inline Write(w) { d_step {
	phase[w] != IDLE && w != OTHER && mine[w] < LSNS ->
	mine[w]++;
	printf("writer %d appends LSN %d to its own journal\n", w, mine[w])
} }
inline Commit(w) { d_step {
	newest == w && clen < mine[w] ->
	clen++; ctag[clen - 1] = TAGOF(w, clen);
	printf("writer %d commits LSN %d\n", w, clen)
} }
#else
inline Write(w) { d_step {
	w != OTHER && newest == w && clen < LSNS ->
	clen++; ctag[clen - 1] = w; mine[w] = clen;
	printf("writer %d commits LSN %d\n", w, clen)
} }
#endif
inline Takeover(w) { d_step {
	newest + 1 == w && w < CLUSTER ->
	newest = w;
	epoch[w] = w + 1; base[w] = clen; mine[w] = clen;
	phase[w] = FENCING;
	from_checkpoint(w);
	printf("writer %d takes over as epoch %d at LSN %d\n", w, w + 1, clen)
} }
/* A restore: all it knows of epochs is what the bucket shows. */
inline OtherCluster() { d_step {
	phase[OTHER] == IDLE ->
	i = 1;
	do
	:: i <= EPOCHS ->
		for (s1 : 0 .. SEQS - 1) { if :: OBJ(i, s1) != NONE -> epoch[OTHER] = i + 1 :: else fi }
		i++
	:: else -> break
	od;
	phase[OTHER] = (epoch[OTHER] > EPOCHS -> STOPPED : FENCING);
#ifdef STANDBY
	fe[OTHER] = re; fs[OTHER] = rs; fl[OTHER] = rl;
	re = 1; rs = 0; rl = 0;
#else
	from_checkpoint(OTHER);
#endif
	printf("another cluster starts to restore, as epoch %d\n", epoch[OTHER]);
	i = 0; s1 = 0
} }
inline OtherWrite() { d_step {
	phase[OTHER] == RUNNING && mine[OTHER] < LSNS ->
	mine[OTHER]++;
	printf("the other cluster commits LSN %d\n", mine[OTHER])
} }

/* ==== fencing ==================================================================================================== */
#ifdef BUG_FENCE_NOT_CHECKED_AGAIN
#define PASSED(w) false
#else
#define PASSED(w) (cke > fe[w] || (cke == fe[w] && cks > fs[w]))
#endif
#ifdef BUG_ONLY_PRECEDING_EPOCH_FENCED
#define CLOSES(w) (fe[w] + 1 == epoch[w])
#else
#define CLOSES(w) true
#endif

inline next_epoch(w) { fe[w] = fe[w] + 1; fs[w] = 0 }

/* One look at one key. Every epoch below its own is closed, oldest first, at its first missing key. */
inline Fence(w) { d_step {
	phase[w] == FENCING && fe[w] < epoch[w] ->
	o = OBJ(fe[w], fs[w]);
	if
	:: FOREIGN(w, o) -> phase[w] = STOPPED
	:: KIND(o) == DATA ->
#ifdef STANDBY
		if
		:: w == OTHER -> assert(LSNOF(WRITER(o), fs[w]) == fl[w] + 1); rtag[fl[w]] = TAG(o)
		:: else
		fi;
#endif
		fl[w] = LSNOF(WRITER(o), fs[w]); fs[w] = fs[w] + 1
	:: KIND(o) == OPEN && !FOREIGN(w, o) -> fs[w] = fs[w] + 1
	:: KIND(o) == FENCE ->
		/* in place: if a newer checkpoint lies beyond it, the key was missing because it was collected: go on there */
		if
		:: PASSED(w) ->
#ifdef GOALS
			seen = seen | 2;
#endif
			from_checkpoint(w)
		:: else -> next_epoch(w)
		fi
	:: KIND(o) == NONE ->
#ifdef BUG_NO_FENCE
		next_epoch(w)
#else
		if
		:: CLOSES(w) ->
			OBJ(fe[w], fs[w]) = MAKE(FENCE, w, 0);
			printf("writer %d puts a fence at (%d, %d)\n", w, fe[w], fs[w])
		:: else -> next_epoch(w)
		fi
#endif
	fi;
	o = 0
} }
/* All closed: open its own epoch, alone; only then is anything else sent. */
inline Open(w) { d_step {
	phase[w] == FENCING && fe[w] == epoch[w] ->
#ifdef BUG_KEY_WITHOUT_EPOCH
	fs[w] = 0;
	do :: OBJ(1, fs[w]) != NONE -> fs[w] = fs[w] + 1 :: else -> break od;
	first[w] = fs[w];
#endif
	o = OBJ(epoch[w], first[w]);
	if
#ifdef BUG_NO_OPEN_OBJECT
	:: KIND(o) != FENCE ->
		phase[w] = RUNNING; start[w] = fl[w];
		printf("writer %d starts epoch %d from LSN %d\n", w, epoch[w], fl[w]);
#else
	:: o == NONE ->
		OBJ(epoch[w], first[w]) = MAKE(OPEN, w, 0);
		phase[w] = RUNNING; start[w] = fl[w]; sent[w] = first[w] + 1; mark[w] = first[w] + 1;
		printf("writer %d opens epoch %d from LSN %d\n", w, epoch[w], fl[w]);
#endif
		if :: w == OTHER -> base[w] = fl[w]; mine[w] = fl[w] :: else fi;
		assert(fl[w] <= base[w] || ALLOWAHEAD);                             /* its journal holds what the bucket holds */
		claim(w, fl[w]);
#ifdef STANDBY
		if                                                                  /* the promoted map is that of the log */
		:: w == OTHER -> for (l1 : 1 .. LSNS) { assert(l1 > fl[w] || rtag[l1 - 1] == olog[l1 - 1]); rtag[l1 - 1] = 0 }
		:: else
		fi;
		l1 = 0
#endif
	:: else ->
		if
		:: w == OTHER && epoch[w] < EPOCHS -> epoch[w] = epoch[w] + 1      /* taken: close that one too */
		:: else -> phase[w] = STOPPED
		fi
	fi;
	fe[w] = (phase[w] == FENCING -> fe[w] : 0); fs[w] = 0; fl[w] = (phase[w] == FENCING -> fl[w] : 0);
	o = 0
} }

/* ==== destage ==================================================================================================== */
inline Send(w) { d_step {
	phase[w] == RUNNING && sent[w] < SEQS - 1 && sent[w] - mark[w] < WINDOW && LSNOF(w, sent[w]) <= mine[w] ->
	printf("writer %d sends (%d, %d) = LSN %d\n", w, epoch[w], sent[w], LSNOF(w, sent[w]));
	sent[w] = sent[w] + 1
} }
inline Arrive(w, s) { d_step {
	s < sent[w] && s >= first[w] + 1 - SHIFT && s < SEQS && OBJ(epoch[w], s) == NONE ->
	OBJ(epoch[w], s) = MAKE(DATA, w, TAGOF(w, LSNOF(w, s)));
#ifdef GOALS
	if :: (stored[w] >> s) & 1 -> seen = seen | 1 :: else fi;
#endif
	stored[w] = stored[w] | (1 << s);
	printf("(%d, %d) of writer %d arrives\n", epoch[w], s, w)
} }
#ifdef BUG_MARK_OUT_OF_ORDER
#define NEXTMARK(w) ((mark[w] + 1 < sent[w] && (stored[w] >> (mark[w] + 1)) & 1) -> mark[w] + 1 : mark[w])
#else
#define NEXTMARK(w) mark[w]
#endif
inline Confirm(w) { d_step {
	mark[w] < sent[w] && ((stored[w] >> NEXTMARK(w)) & 1) ->
	i = LSNOF(w, NEXTMARK(w));
	printf("writer %d: watermark `object` = LSN %d\n", w, i);
	claim(w, i);
#ifdef GOAL_LATE_OBJECT
	assert(w == newest || phase[newest] != RUNNING);
#endif
	mark[w] = NEXTMARK(w) + 1;
	i = 0
} }

/* ==== checkpoints, garbage collection ============================================================================ */
#ifdef BUG_CHECKPOINT_AHEAD
#define CKPOS(w) ((mark[w] + 1 < sent[w] && (stored[w] >> (mark[w] + 1)) & 1) -> mark[w] + 2 : mark[w])
#else
#define CKPOS(w) mark[w]
#endif
inline CheckpointSend(w) { d_step {
	phase[w] == RUNNING && ckpt[w] == 0 && CKPOS(w) > first[w] + 1 - SHIFT && (epoch[w] > cke || (epoch[w] == cke && CKPOS(w) > cks)) ->
	ckpt[w] = CKPOS(w);
	printf("writer %d sends a checkpoint: log goes on at (%d, %d)\n", w, epoch[w], ckpt[w])
} }
inline CheckpointArrive(w) { d_step {
	ckpt[w] != 0 ->
	if
	:: epoch[w] > cke || (epoch[w] == cke && ckpt[w] > cks) ->
		cke = epoch[w]; cks = ckpt[w]; ckl = LSNOF(w, ckpt[w]) - 1; ckother = (w == OTHER);
		assert(ckl <= olen);                                                /* P2: holds nothing that is not in the log */
		printf("checkpoint of writer %d arrives: LSN %d\n", w, ckl)
	:: else
	fi;
	ckpt[w] = 0
} }
/* Anything before the newest checkpoint may be dead; fences and open objects stay. */
#ifdef BUG_FENCE_COLLECTED
#define KEPT(o) (KIND(o) == NONE || KIND(o) == OPEN)
#else
#ifdef BUG_OPEN_COLLECTED
#define KEPT(o) (KIND(o) == NONE || KIND(o) == FENCE)
#else
#define KEPT(o) (KIND(o) != DATA)
#endif
#endif
#ifdef BUG_COLLECT_BEYOND_CHECKPOINT
#define DEAD(e, s) ((e) < cke || ((e) == cke && (s) <= cks))
#else
#define DEAD(e, s) ((e) < cke || ((e) == cke && (s) < cks))
#endif
byte doomed[EPOCHS];                  /* bit s: a DELETE of the key was sent */
inline Collect(e, s) { d_step {
	(!KEPT(OBJ(e, s)) && DEAD(e, s)) || ((doomed[e - 1] >> s) & 1) ->
#ifdef LATE_DELETES
	doomed[e - 1] = doomed[e - 1] | (1 << s);
#endif
	OBJ(e, s) = NONE;
	printf("(%d, %d) is collected\n", e, s)
} }

/* ==== a lagging follower ========================================================================================= */
#ifdef BUG_FOLLOWER_TRUSTS_FENCE
#define JOINS(o) true
#else
#define JOINS(o) (start[WRITER(o)] == rl)
#endif
/* It may pass a fence on a collected key. The next open object then does not join. */
inline Follow() { d_step {
	rl < olen ->
	o = OBJ(re, rs);
	if
	:: KIND(o) == DATA ->
		assert(LSNOF(WRITER(o), rs) == rl + 1 && TAG(o) == olog[rl]);       /* O5: it skips nothing */
		rl++; rs++
	:: KIND(o) == OPEN && JOINS(o) -> rs++
	:: KIND(o) == FENCE && !(cke == re && cks > rs) -> re++; rs = 0
	:: else ->
		assert(cke > re || (cke == re && cks > rs));                        /* a checkpoint bridges each gap */
		re = cke; rs = cks; rl = ckl
	fi;
	printf("the follower is at (%d, %d), LSN %d\n", re, rs, rl);
	o = 0
} }

/* ==== a standby site ============================================================================================= */
#ifdef BUG_STANDBY_SKIPS_HOLE
#define SKIPS true
#else
#define SKIPS false
#endif
/* It takes an object together with the fences and open objects before it, and so never rests behind a fence. */
inline Standby() { d_step {
	phase[OTHER] == IDLE ->
	e1 = re; s1 = rs;
	do
	:: e1 > EPOCHS || s1 >= SEQS -> break
	:: else ->
		o = OBJ(e1, s1);
		if
		:: KIND(o) == DATA ->
			assert(LSNOF(WRITER(o), s1) == rl + 1 || SKIPS);                /* O5 */
			rl = LSNOF(WRITER(o), s1); rtag[rl - 1] = TAG(o); re = e1; rs = s1 + 1;
			break
		:: KIND(o) == OPEN && JOINS(o) -> s1++
		:: KIND(o) == FENCE && !(cke == e1 && cks > s1) -> e1++; s1 = 0
		:: else ->
			if
			:: cke > e1 || (cke == e1 && cks > s1) -> re = cke; rs = cks; rl = ckl; load_map(); break
			:: else -> if :: SKIPS && o == NONE -> s1++ :: else -> break fi
			fi
		fi
	od;
	printf("the standby is at (%d, %d), LSN %d\n", re, rs, rl);
	o = 0; e1 = 0; s1 = 0
} }

/* ==== all together =============================================================================================== */
#if CLUSTER == 2
#define EACH_OWNER(A)  :: A(0) :: A(1)
#define EACH_OWNER_SEQ(A) EACH_SEQ(A, 0) EACH_SEQ(A, 1)
#else
#define EACH_OWNER(A)  :: A(0) :: A(1) :: A(2)
#define EACH_OWNER_SEQ(A) EACH_SEQ(A, 0) EACH_SEQ(A, 1) EACH_SEQ(A, 2)
#endif
#ifdef RESTORE
#define EACH_WRITER(A) EACH_OWNER(A) :: A(3)
#define EACH_WRITER_SEQ(A) EACH_OWNER_SEQ(A) EACH_SEQ(A, 3)
#else
#define EACH_WRITER(A) EACH_OWNER(A)
#define EACH_WRITER_SEQ(A) EACH_OWNER_SEQ(A)
#endif
#if LSNS == 2
#define EACH_SEQ(A, x) :: A(x, 0) :: A(x, 1) :: A(x, 2) :: A(x, 3)
#elif LSNS == 3
#define EACH_SEQ(A, x) :: A(x, 0) :: A(x, 1) :: A(x, 2) :: A(x, 3) :: A(x, 4)
#else
#define EACH_SEQ(A, x) :: A(x, 0) :: A(x, 1) :: A(x, 2) :: A(x, 3) :: A(x, 4) :: A(x, 5)
#endif
#if EPOCHS == 2
#define EACH_KEY(A) EACH_SEQ(A, 1) EACH_SEQ(A, 2)
#else
#define EACH_KEY(A) EACH_SEQ(A, 1) EACH_SEQ(A, 2) EACH_SEQ(A, 3)
#endif

init {
	d_step {
		epoch[0] = 1; phase[0] = RUNNING;
#ifndef BUG_NO_OPEN_OBJECT
		OBJ(1, 0) = MAKE(OPEN, 0, 0); sent[0] = 1; mark[0] = 1
#endif
	}
#ifdef TRACE
#include TRACE
#else
	do
	EACH_OWNER(Write)
#ifdef BUG_DESTAGE_BEFORE_COMMIT
	EACH_OWNER(Commit)
#endif
	EACH_OWNER(Takeover)
#ifdef RESTORE
	:: OtherCluster()
	:: OtherWrite()
#endif
	EACH_WRITER(Fence)
	EACH_WRITER(Open)
	EACH_WRITER(Send)
	EACH_WRITER_SEQ(Arrive)
	EACH_WRITER(Confirm)
	EACH_WRITER(CheckpointSend)
	EACH_WRITER(CheckpointArrive)
	EACH_KEY(Collect)
#ifdef FOLLOWER
	:: Follow()
#endif
#ifdef STANDBY
	:: Standby()
#endif
	:: Restore()
#ifdef GOAL
	:: d_step { (GOAL) -> assert(false) }
#endif
	od
#endif
}
