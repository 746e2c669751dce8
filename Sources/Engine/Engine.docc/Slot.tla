---- MODULE Slot ----
\* One partition. Its owner replicates a log to the synced set S. A linearizable control plane holds the partition's
\* entry, and nodes learn of its changes late. Any node may be silent for any time. Models.md describes the rules.
EXTENDS Naturals, Sequences, FiniteSets
CONSTANTS Nodes, InitS, InitRf, InitFloor,
          Factors,   \* the replication factors that owners may ask for
          MaxEp, MaxOps, MaxCrash,
          Features,  \* optional actions: "resize", "grant", "hand", "floor", "timeout", "rewind"
          Without    \* the rules that are switched off
VARIABLES cfg,    \* the committed entry; E: the eligible members; lost: the epochs in which it restarted empty
          log,    \* log[n]: a sequence of <<epoch, write>>
          prom,   \* prom[n]: n accepts nothing from earlier epochs
          role,   \* role[n]: the state of an owner, with its view of the entry
          knows,  \* knows[n]: the part of cfg.lost that n has learned
          cand,   \* the candidate c of a fence, and the members sy that have its log
          hand,   \* requested handovers, <<version, successor>>, which may be committed at any time
          told,   \* grants, <<member, offset, record>>: the member may confirm the write once it has the record
          seen,   \* the last entry that would survive the control plane's only voter
          dead, ops,
          acked,  \* confirmed majority writes, <<offset, record>>
          rest    \* the last epoch that began with too few promises, and the confirmed writes that were left then
vars == <<cfg, log, prom, role, knows, cand, hand, told, seen, dead, ops, acked, rest>>

Rule(name) == name \notin Without
Size(T) == Cardinality(T)
Max(a, b) == IF a > b THEN a ELSE b
Min(a, b) == IF a < b THEN a ELSE b
Greatest(I) == IF I = {} THEN 0 ELSE CHOOSE i \in I : \A j \in I : j <= i
Wq(rf) == (rf \div 2) + 1
Live == Nodes \ dead
Copies == cfg.S \cup cfg.E
LE(n) == IF log[n] = <<>> THEN 0 ELSE log[n][Len(log[n])][1]
Geq(a, b) == LE(a) > LE(b) \/ (LE(a) = LE(b) /\ Len(log[a]) >= Len(log[b]))
Holds(q, x) == x[1] <= Len(log[q]) /\ log[q][x[1]] = x[2]
Common(p, q) == Greatest({i \in 1..Len(log[p]) : Holds(q, <<i, log[p][i]>>)})
Committed(p) == Greatest({x[1] : x \in {y \in acked : Holds(p, y)}})
LostBefore == Greatest(cfg.lost)
Life(ep) == {e \in cfg.lost : e <= ep}

\* rem, add, nrf: the pending resize. suc, asked: the pending handover. held: what each member has acknowledged.
\* base: the last offset that the predecessor may still confirm. end: what the new set has yet to reach, or 0.
On(c, held, base) == [ep |-> c.ep, ver |-> c.ver, S |-> c.S, E |-> c.E, rf |-> c.rf, rem |-> {}, add |-> {}, nrf |-> 0,
                      suc |-> 0, asked |-> FALSE, base |-> base, end |-> 0,
                      held |-> [q \in Nodes |-> IF q \in c.S THEN held[q] ELSE 0]]
Off == [ep |-> 0, ver |-> 0]
None == [ep |-> 0]
Zero == [q \in Nodes |-> 0]
Owners == {p \in Live : role[p].ep > 0}
Idle(p) == role[p].nrf = 0 /\ role[p].suc = 0
Has(p, q, i) == q = p \/ role[p].held[q] >= i
NextS(p) == (role[p].S \ role[p].rem) \cup role[p].add
Follows(q, p) == q \in Live /\ role[q].ep = 0 /\ prom[q] <= role[p].ep

\* Versions are only compared for equality. Hiding their values makes the model finite for any number of resizes.
View == <<[cfg EXCEPT !.ver = 0], [n \in Nodes |-> [role[n] EXCEPT !.ver = (@ = cfg.ver)]],
          {h[2] : h \in {g \in hand : g[1] = cfg.ver}}, log, prom, knows, cand, told, seen, dead, ops, acked, rest>>

\* Only the invariants read safe (the promise about one crash applies) and at (the writes before the last restart).
\* known: the last epoch that survivors knew, until the partition is active again.
Init == /\ cfg = [ver |-> 1, ep |-> 1, prim |-> 1, S |-> InitS, E |-> {}, rf |-> InitRf, floor |-> InitFloor,
                  lost |-> {}, known |-> 0, at |-> 0, safe |-> InitFloor = 2]
        /\ log = [n \in Nodes |-> <<>>] /\ prom = [n \in Nodes |-> 1] /\ knows = [n \in Nodes |-> {}]
        /\ role = [n \in Nodes |-> IF n = 1 THEN On(cfg, Zero, 0) ELSE Off]
        /\ cand = None /\ hand = {} /\ told = {} /\ seen = None /\ dead = {} /\ ops = 0 /\ acked = {}
        /\ rest = [ep |-> 0, kept |-> {}]
Fenced == cfg.prim = 0

----
\* Writes. An owner appends records even if S is too small to commit them.
Write(p) == /\ role[p].suc = 0 /\ ops < MaxOps /\ (Rule("LeaseRule") => role[p].ep >= LostBefore)
            /\ ops' = ops + 1 /\ log' = [log EXCEPT ![p] = Append(@, <<role[p].ep, ops + 1>>)]
            /\ UNCHANGED <<cfg, prom, role, knows, cand, hand, told, seen, dead, acked, rest>>
\* A member or learner truncates a divergent tail, takes at most one record, and acknowledges its log.
Repl(p, q) == /\ Follows(q, p)
              /\ LET common == Common(p, q) IN \E i \in {common, Min(common + 1, Len(log[p]))} :
                 /\ log' = [log EXCEPT ![q] = SubSeq(log[p], 1, i)]
                 /\ role' = IF q \in role[p].S \cup role[p].add THEN [role EXCEPT ![p].held[q] = i] ELSE role
              /\ prom' = [prom EXCEPT ![q] = role[p].ep]
              /\ UNCHANGED <<cfg, knows, cand, hand, told, seen, dead, ops, acked, rest>>
\* The owner makes a learner drop its copy.
Reset(p, q) == /\ log[q] # <<>> /\ Follows(q, p) /\ q \notin role[p].S \cup role[p].add
               /\ (Rule("ResetRule") /\ q \in role[p].E) => Common(p, q) < Committed(p)
               /\ log' = [log EXCEPT ![q] = <<>>] /\ prom' = [prom EXCEPT ![q] = role[p].ep]
               /\ UNCHANGED <<cfg, role, knows, cand, hand, told, seen, dead, ops, acked, rest>>
\* This includes records of earlier epochs: a retry with an idempotency key confirms those.
AckQ(p, i) == LET r == role[p]
                  Quorum(T, rf) == Size({q \in T : Has(p, q, i)}) >= Wq(rf) IN
              /\ <<i, log[p][i]>> \notin acked /\ Quorum(r.S \ r.rem, r.rf)
              /\ (Rule("JointRule") /\ r.nrf > 0) => Quorum(NextS(p), r.nrf)
              /\ acked' = acked \cup {<<j, log[p][j]>> : j \in 1..i}
              /\ UNCHANGED <<cfg, log, prom, role, knows, cand, hand, told, seen, dead, ops, rest>>
Grant(p, q, i) == /\ "grant" \in Features /\ Idle(p) /\ q \in role[p].S /\ Wq(role[p].rf) = 2
                  /\ log[p][i][1] = role[p].ep /\ ~Has(p, q, i) /\ \A t \in told : t[3] # log[p][i]
                  /\ told' = told \cup {<<q, i, log[p][i]>>}
                  /\ UNCHANGED <<cfg, log, prom, role, knows, cand, hand, seen, dead, ops, acked, rest>>
AckAt(t) == /\ t[1] \in Live /\ Holds(t[1], Tail(t)) /\ prom[t[1]] = t[3][1] /\ acked' = acked \cup {Tail(t)}
            /\ UNCHANGED <<cfg, log, prom, role, knows, cand, hand, told, seen, dead, ops, rest>>

----
\* Resizes. Owners ignore the floor, since their view may be stale; the topology enforces it.
Dropped(new, rf) == IF Rule("EligibleRule") /\ Size(new) < Wq(rf) THEN Copies \ new ELSE {}
Resized(new, wanted, least) ==
  LET capped == IF Rule("RiseRule") /\ Dropped(new, wanted) # {} THEN Min(wanted, cfg.rf) ELSE wanted
      rf == IF Rule("WriteFloorRule") THEN Max(capped, least) ELSE capped
  IN [cfg EXCEPT !.ver = @ + 1, !.S = new, !.E = Dropped(new, rf), !.rf = rf,
                 !.safe = @ \/ (cfg.floor = 2 /\ Size(new) >= 2 /\ dead = {})]
Ask(p, new) == /\ role' = [role EXCEPT ![p] = new]
               /\ UNCHANGED <<cfg, log, prom, knows, cand, hand, told, seen, dead, ops, acked, rest>>
\* A resize applies to writes at once. It is requested when the new set has what was confirmed before.
AskShrink(p, q) ==
  LET granted == IF Rule("GrantRule") THEN {t[2] : t \in {u \in told : u[3][1] = role[p].ep}} ELSE {}
      most == Greatest({Committed(p), role[p].base} \cup granted)
      end == IF Rule("ShrinkRule") /\ \E r \in role[p].S \ {q} : ~Has(p, r, most) THEN most ELSE 0 IN
  /\ q \in role[p].S
  /\ \E n \in {role[p].rf, role[p].rf - 1} \cap Factors : Ask(p, [role[p] EXCEPT !.rem = {q}, !.nrf = n, !.end = end])
AskExpand(p, q) == /\ q \notin role[p].S /\ Follows(q, p) /\ prom[q] = role[p].ep /\ Common(p, q) = Len(log[q])
                   /\ \E n \in {role[p].rf, role[p].rf + 1} \cap Factors :
                      /\ n > Size(role[p].S)
                      /\ Ask(p, [role[p] EXCEPT !.add = {q}, !.nrf = n, !.held[q] = Len(log[q]),
                                                !.end = IF log[q] = log[p] THEN 0 ELSE Len(log[p])])
SendResize(p) == LET copies == IF role[p].add = {} THEN NextS(p) ELSE role[p].add IN
                 /\ Rule("CatchUpRule") => \A q \in copies : Has(p, q, role[p].end)
                 /\ Ask(p, [role[p] EXCEPT !.end = 0])
DropResize(p) == Ask(p, [role[p] EXCEPT !.rem = {}, !.add = {}, !.nrf = 0, !.end = 0,
                                        !.held = [q \in Nodes |-> IF q \in role[p].S THEN @[q] ELSE 0]])
AskLower(p) == /\ Size(role[p].S) < role[p].rf /\ role[p].rf - 1 \in Factors
               /\ Ask(p, [role[p] EXCEPT !.nrf = role[p].rf - 1])
CommitIsr(p) == /\ role[p].nrf > 0 /\ role[p].end = 0 /\ role[p].ver = cfg.ver
                /\ cfg' = Resized(NextS(p), role[p].nrf, Min(cfg.rf, cfg.floor))
                /\ UNCHANGED <<log, prom, role, knows, cand, hand, told, seen, dead, ops, acked, rest>>
Learn(p) == cfg.ep = role[p].ep /\ cfg.ver # role[p].ver /\ Ask(p, On(cfg, role[p].held, role[p].base))
\* Survivors.tla says when the floor changes. Here it may change at any time.
SetFloor == /\ "floor" \in Features
            /\ cfg' = [cfg EXCEPT !.floor = 3 - @, !.safe = (cfg.floor = 1 /\ Size(cfg.S) >= 2 /\ dead = {})]
            /\ UNCHANGED <<log, prom, role, knows, cand, hand, told, seen, dead, ops, acked, rest>>

----
\* Handovers. An owner that has asked can cancel only by committing a new version of the entry.
StopFor(p, q) == /\ "hand" \in Features /\ cfg.ep < MaxEp /\ Idle(p) /\ q \in role[p].S
                 /\ Ask(p, [role[p] EXCEPT !.suc = q])
AskHand(p) == /\ ~role[p].asked /\ (Rule("SuccessorRule") => Has(p, role[p].suc, Len(log[p])))
              /\ hand' = hand \cup {<<role[p].ver, role[p].suc>>} /\ role' = [role EXCEPT ![p].asked = TRUE]
              /\ UNCHANGED <<cfg, log, prom, knows, cand, told, seen, dead, ops, acked, rest>>
GiveUp(p) == (Rule("StopRule") => ~role[p].asked) /\ Ask(p, [role[p] EXCEPT !.suc = 0])
AskCancel(p) == role[p].asked /\ Ask(p, [role[p] EXCEPT !.nrf = role[p].rf])
CommitHand(h) == /\ h[1] = cfg.ver /\ cfg.ep < MaxEp
                 /\ cfg' = [cfg EXCEPT !.ver = @ + 1, !.ep = @ + 1, !.prim = h[2]]
                 /\ UNCHANGED <<log, prom, role, knows, cand, hand, told, seen, dead, ops, acked, rest>>
LearnHand(q) == /\ cfg.prim = q /\ role[q].ep < cfg.ep /\ knows[q] = cfg.lost
                /\ role' = [role EXCEPT ![q] = On(cfg, Zero, IF Rule("LateRule") THEN Len(log[q]) ELSE 0)]
                /\ prom' = [prom EXCEPT ![q] = cfg.ep]
                /\ UNCHANGED <<cfg, log, knows, cand, hand, told, seen, dead, ops, acked, rest>>

----
\* Failover.
Fence == /\ cfg.ep < MaxEp /\ cfg' = [cfg EXCEPT !.ep = @ + 1, !.ver = @ + 1, !.prim = 0] /\ cand' = None
         /\ UNCHANGED <<log, prom, role, knows, hand, told, seen, dead, ops, acked, rest>>
\* A node learns of a later epoch, which also deposes an owner.
Promise(q) == /\ prom[q] < cfg.ep /\ cfg.prim # q /\ knows[q] = cfg.lost
              /\ prom' = [prom EXCEPT ![q] = cfg.ep] /\ role' = [role EXCEPT ![q] = Off]
              /\ UNCHANGED <<cfg, log, knows, cand, hand, told, seen, dead, ops, acked, rest>>
Promised == {q \in Nodes : prom[q] = cfg.ep}
Enough(R) == /\ R # {}
             /\ \/ Size(R) + (cfg.rf \div 2) >= Size(Copies)
                \/ cfg.E # {} /\ (Rule("EligibleQuorumRule") => R \cap cfg.S # {})
                \/ ~Rule("FRule")
Elect(c) == /\ cand' = [ep |-> cfg.ep, c |-> c, sy |-> {c}]
            /\ UNCHANGED <<cfg, log, prom, role, knows, hand, told, seen, dead, ops, acked>>
Choose(c) == /\ cfg.known = 0 /\ c \in Copies /\ Enough({q \in Copies \cap Promised : Geq(c, q)})
             /\ Elect(c) /\ UNCHANGED rest
\* The survey finds copies outside S and E. Silent outsiders are not modelled: the survey cannot save their writes.
Outsiders == IF Rule("SurveyRule") THEN {q \in Live \ Copies : log[q] # <<>> /\ LE(q) >= LostBefore} ELSE {}
Furthest(c, R) == c \in R /\ R \subseteq Promised /\ (Rule("MostRule") => \A q \in R : Geq(c, q))
Remains == [ep |-> cfg.ep, kept |-> {x \in acked : x[2][1] >= LostBefore /\ \E q \in Live : Holds(q, x)}]
ChooseRest(c) == LET R == IF Rule("RestRule") THEN Copies \cap Live ELSE Copies \cap Live \cap Promised IN
                 /\ ~Enough(R) /\ Furthest(c, R \cup Outsiders) /\ Elect(c) /\ rest' = Remains
\* If such a log is further than all logs of R, it contains the furthest of them.
Extends(q, R) == Rule("ExtendRule") /\ Greatest({LE(r) : r \in R}) \in {0, LE(q)}
\* After an election of survivors the entry may be outdated, so its quorum proves nothing.
ChooseSurveyed(c) == /\ cfg.known > 0
                     /\ LET R == Copies \cap Live IN
                        Enough(R) /\ Furthest(c, R \cup {q \in Outsiders : LE(q) >= cfg.known \/ Extends(q, R)})
                     /\ Elect(c) /\ UNCHANGED rest
Sync(q) == /\ q \in (Copies \cap Promised) \ cand.sy /\ cand' = [cand EXCEPT !.sy = @ \cup {q}]
           /\ log' = IF Rule("SyncRule") THEN [log EXCEPT ![q] = log[cand.c]] ELSE log
           /\ UNCHANGED <<cfg, prom, role, knows, hand, told, seen, dead, ops, acked, rest>>
Activate == /\ \E n \in Factors :
               cfg' = [Resized(cand.sy, Max(n, Size(cand.sy)), cfg.floor) EXCEPT !.prim = cand.c, !.known = 0]
            /\ role' = [role EXCEPT ![cand.c] = On(cfg', [q \in Nodes |-> Len(log[q])], 0)] /\ cand' = None
            /\ UNCHANGED <<log, prom, knows, hand, told, seen, dead, ops, acked, rest>>
\* The partition restarts empty. With "timeout", the members that are given up may all be running.
Abandon(h) == /\ h \notin Copies /\ (Rule("AnewRule") => Fenced) /\ cand = None
              /\ \/ "timeout" \in Features /\ rest' = [rest EXCEPT !.kept = {}]
                 \/ Copies \subseteq dead /\ Outsiders = {} /\ rest' = Remains
              /\ \E n \in Factors : cfg' = [cfg EXCEPT !.ver = @ + 1, !.prim = h, !.S = {h}, !.E = {}, !.known = 0,
                                                       !.rf = Max(n, cfg.floor), !.lost = @ \cup {cfg.ep}, !.at = ops]
              /\ UNCHANGED <<log, prom, role, knows, cand, hand, told, seen, dead, ops, acked>>
Forget(q) == /\ knows[q] # cfg.lost /\ knows' = [knows EXCEPT ![q] = cfg.lost]
             /\ log' = IF Rule("DropRule") /\ ~(Rule("KeepRule") /\ LE(q) >= LostBefore)
                       THEN [log EXCEPT ![q] = <<>>] ELSE log
             /\ prom' = [prom EXCEPT ![q] = Max(@, LostBefore)] /\ role' = [role EXCEPT ![q] = Off]
             /\ UNCHANGED <<cfg, cand, hand, told, seen, dead, ops, acked, rest>>

----
\* Faults. A crashed node behaves like a silent one until a choice relies on its death, so crashes are deferred to then.
Crash(q) == /\ Size(dead) < MaxCrash /\ "rewind" \notin Features
            /\ log' = [log EXCEPT ![q] = <<>>] /\ prom' = [prom EXCEPT ![q] = 0] /\ role' = [role EXCEPT ![q] = Off]
            /\ dead' = IF Rule("IdentityRule") THEN dead \cup {q} ELSE dead
            /\ UNCHANGED <<cfg, knows, cand, hand, told, seen, ops, acked, rest>>
\* From now on, node 1 commits changes as the only voter, and no other node's Raft log gets them.
Detach == /\ "rewind" \in Features /\ seen = None /\ dead = {} /\ 1 \in cfg.S /\ cfg.ep < MaxEp
          /\ seen' = [ep |-> cfg.ep, S |-> cfg.S, E |-> cfg.E, rf |-> cfg.rf]
          /\ UNCHANGED <<cfg, log, prom, role, knows, cand, hand, told, dead, ops, acked, rest>>
\* Node 1 crashes. The survivors continue from the older entry, and skip the epochs that they missed.
Rewind == /\ seen # None /\ cfg.ep < MaxEp /\ seen' = None /\ cand' = None /\ dead' = {1}
          /\ cfg' = [cfg EXCEPT !.ep = @ + 1, !.ver = @ + 1, !.prim = 0, !.S = seen.S, !.E = seen.E, !.rf = seen.rf,
                                !.known = seen.ep]
          /\ log' = [log EXCEPT ![1] = <<>>] /\ prom' = [n \in Nodes |-> IF n = 1 THEN 0 ELSE prom[n]]
          /\ role' = [n \in Nodes |-> Off]
          /\ UNCHANGED <<knows, hand, told, ops, acked, rest>>

Next == \/ SetFloor \/ Detach \/ Rewind
        \/ ("rewind" \in Features => cfg.ep + 1 < MaxEp /\ dead = {}) /\ Fence
        \/ \E p \in Owners :
           \/ Write(p) \/ CommitIsr(p) \/ Learn(p)
           \/ \E q \in Nodes \ {p} : Repl(p, q) \/ Reset(p, q) \/ StopFor(p, q)
           \/ \E i \in 1..Len(log[p]) : AckQ(p, i) \/ \E q \in Nodes : Grant(p, q, i)
           \* A resize that can never be committed, or that no later epoch follows, cannot lose a write.
           \/ /\ "resize" \in Features /\ Idle(p) /\ role[p].ver = cfg.ver
              /\ cfg.ep < MaxEp \/ Size(cfg.S) < Wq(cfg.rf)
              /\ AskLower(p) \/ \E q \in Nodes \ {p} : AskShrink(p, q) \/ AskExpand(p, q)
           \/ role[p].end > 0 /\ (SendResize(p) \/ DropResize(p))
           \/ role[p].suc # 0 /\ role[p].nrf = 0 /\ (AskHand(p) \/ GiveUp(p) \/ AskCancel(p))
        \/ \E t \in told : AckAt(t)
        \/ \E h \in hand : CommitHand(h)
        \/ \E q \in Live : Promise(q) \/ LearnHand(q) \/ Abandon(q) \/ Forget(q)
        \/ /\ Fenced /\ cand = None
           /\ \/ \E q \in Live : Crash(q)
              \/ \E c \in Promised : Choose(c) \/ ChooseRest(c) \/ ChooseSurveyed(c)
        \/ cand # None /\ (Activate \/ \E q \in Live : Sync(q))
Spec == Init /\ [][Next]_vars

----
\* Under a floor of two, one crash loses no confirmed write. There are no exceptions.
OneCrash == (cfg.safe /\ Size(dead) <= 1 /\ ~Fenced) => \A x \in acked : Holds(cfg.prim, x)
\* Otherwise, a write is lost only if a timeout gave it up, or if only dead nodes had it.
Stays(x) == x[2][1] >= rest.ep \/ x \in rest.kept
Due == {x \in acked : x[2][1] >= Max(LostBefore, rest.ep)} \cup rest.kept
NoLoss == ~Fenced => \A x \in Due : Holds(cfg.prim, x)
\* No two confirmed writes have the same offset between two empty restarts.
Agree == \A x, y \in acked : (x[1] = y[1] /\ Life(x[2][1]) = Life(y[2][1]) /\ Stays(x) /\ Stays(y)) => x = y
\* No owner has records from before an empty restart.
Fresh == \A p \in Owners : \A i \in 1..Len(log[p]) : Life(log[p][i][1]) = Life(role[p].ep)
\* An old owner confirms no write that it took after an empty restart.
NoneLate == \A x \in acked : x[2][2] > cfg.at => x[2][1] >= LostBefore
\* An owner that can collect the confirmations for a linearizable read has every confirmed write, even without leases.
MayRead(p) ==
  LET r == role[p]
      Quorum(T, all, rf) == Size({q \in T \cap Live : prom[q] <= r.ep})
                              >= Min(Size(IF Rule("ReadRule") THEN all \cup r.E ELSE all), Wq(rf)) IN
  /\ r.suc = 0 /\ r.ep >= LostBefore /\ Quorum(r.S \ r.rem, r.S, r.rf)
  /\ (Rule("JointReadRule") /\ r.nrf > 0) => Quorum(NextS(p), r.S \cup r.add, r.nrf)
NoStaleRead == \A p \in Owners : (\E x \in Due : ~Holds(p, x)) => ~MayRead(p)
====
