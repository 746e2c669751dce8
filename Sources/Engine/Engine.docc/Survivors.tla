---- MODULE Survivors ----
\* The control plane: Raft with changing members and voters, and elections of survivors. Each node acts on its own log,
\* which may be stale. An election is one step. Any node may be silent for any time. Models.md describes the rules.
EXTENDS Naturals, Sequences, FiniteSets
CONSTANTS Nodes, InitMembers, InitVoters, InitLeaving, InitDown, InitFloor,
          MayLeave,  \* the nodes that may ask to leave
          MayFail,   \* the nodes that the leader may mark down, and up again
          Reuse,     \* whether new processes take the addresses of departed members, which proves those dead
          MaxTerm, MaxLog, MaxCrash,
          Without    \* the rules that are switched off
VARIABLES log,       \* log[n]: entries with a term t, their author, and the topology from then on
          applied,   \* applied[n]: n has applied at least so many entries
          term, leaders, dead,
          committed  \* the longest committed logs; more than one if the history has forked
vars == <<log, applied, term, leaders, dead, committed>>
View == vars

Rule(name) == name \notin Without
Size(T) == Cardinality(T)
Greatest(I) == CHOOSE i \in I : \A j \in I : j <= i
Majority(Q, V) == 2 * Size(Q \cap V) > Size(V)
End(l) == l[Len(l)]
Last(n) == End(log[n])
Same(a, b, i) == i <= Len(a) /\ i <= Len(b) /\ a[i].t = b[i].t /\ a[i].by = b[i].by
IsPrefix(a, b) == a = <<>> \/ Same(a, b, Len(a))
Geq(a, b) == Last(a).t > Last(b).t \/ (Last(a).t = Last(b).t /\ Len(log[a]) >= Len(log[b]))
Running == {n \in Nodes : log[n] # <<>>}
Staying(e) == e.m \ e.leaving
CommitIndex(n) == Greatest({i \in 1..Len(log[n]) : \E c \in committed : Same(c, log[n], i)})

\* m: the members. v: the voters. gone: the removed members.
Start == [t |-> 1, by |-> 1, m |-> InitMembers, v |-> InitVoters, leaving |-> InitLeaving, down |-> InitDown,
          gone |-> {}, floor |-> InitFloor]
Init == /\ log = [n \in Nodes |-> IF n \in InitMembers THEN <<Start>> ELSE <<>>] /\ term = [n \in Nodes |-> 1]
        /\ leaders = {1} /\ dead = {} /\ committed = {<<Start>>} /\ applied = [n \in Nodes |-> 1]

----
\* The leader n decides on its committed topology a, and appends to its last entry e.
Extend(n, e) == log' = [log EXCEPT ![n] = Append(@, e)] /\ UNCHANGED <<term, leaders, dead, committed>>
Put(n, e) == Extend(n, e) /\ UNCHANGED applied
Admit(n, e) == \E q \in Nodes \ (e.m \cup e.gone \cup dead) : Put(n, [e EXCEPT !.m = @ \cup {q}])
Leave(n, e) == \E q \in MayLeave \cap Staying(e) : Put(n, [e EXCEPT !.leaving = @ \cup {q}])
Mark(n, e) == \E q \in ((MayFail \cup (dead \ e.down)) \cap e.m) \ {n} :
              Put(n, [e EXCEPT !.down = IF q \in @ THEN @ \ {q} ELSE @ \cup {q}])
Remove(n, a, e) == /\ Rule("SeatRule") => Size(a.v) >= a.floor
                   /\ \E q \in ((a.leaving \cap e.m) \ dead) \ (a.v \cup e.v) :
                      Put(n, [e EXCEPT !.m = @ \ {q}, !.leaving = @ \ {q}, !.down = @ \ {q}, !.gone = @ \cup {q}])
\* These two allow any number of seats and any order, and so include the planner's choices.
\* A new voter has the committed log, except that a pair also takes a silent member as its third voter.
Promote(n, a, e) == \E q \in (IF Rule("KnownRule") THEN a.m \cap e.m ELSE e.m) \ e.v :
                    /\ Same(log[n], log[q], CommitIndex(n)) \/ (Size(e.v) = 2 /\ q \in Staying(a) \cap a.down)
                    /\ Put(n, [e EXCEPT !.v = @ \cup {q}, !.floor = IF Size(e.v) >= 2 THEN 2 ELSE @])
Demote(n, a, e) == \E q \in e.v \ {n} :
                   /\ IF Size(e.v) > 2 THEN q \in a.leaving \cup a.down ELSE e.floor = 1 \/ ~Rule("PairRule")
                   /\ Put(n, [e EXCEPT !.v = @ \ {q}])
\* The second voter is leaving, and every other member is leaving or down. If all are leaving, this scales to one node.
Yield(n, a, e) == /\ Size(e.v) = 2 /\ e.v \ {n} \subseteq a.leaving /\ Staying(a) \ a.down = {n}
                  /\ Rule("QuietRule") => CommitIndex(n) = Len(log[n])
                  /\ applied' = [q \in Nodes |-> IF Rule("AppliedRule") /\ q \in e.v THEN CommitIndex(q) ELSE applied[q]]
                  /\ Extend(n, [e EXCEPT !.v = {n}, !.floor = IF Rule("FallRule") => Staying(a) = {n} THEN 1 ELSE @])
Propose(n) == LET i == CommitIndex(n)  a == log[n][i]  e == Last(n) IN
              /\ Len(log[n]) < MaxLog /\ Len(log[n]) < i + 2 /\ a.t = term[n]
              /\ \/ Admit(n, e) \/ Leave(n, e) \/ Mark(n, e) \/ Remove(n, a, e)
                 \/ (Rule("SingleRule") => a.v = e.v) /\ (Promote(n, a, e) \/ Demote(n, a, e) \/ Yield(n, a, e))
\* A follower receives any prefix of the leader's log.
Copy(n, q) == /\ q \notin dead /\ term[q] <= term[n]
              /\ \E i \in 1..Len(log[n]) : /\ ~Same(log[n], log[q], i) /\ q \in log[n][i].m \cup log[n][i].gone
                                           /\ log' = [log EXCEPT ![q] = SubSeq(log[n], 1, i)]
              /\ term' = [term EXCEPT ![q] = term[n]] /\ leaders' = leaders \ {q} /\ UNCHANGED <<applied, dead, committed>>
Commit(n) == \E i \in (CommitIndex(n) + 1)..Len(log[n]) :
             /\ log[n][i].t = term[n] /\ Majority({q \in Nodes : Same(log[n], log[q], i)}, Last(n).v)
             /\ committed' = {c \in committed : ~IsPrefix(c, log[n])} \cup {SubSeq(log[n], 1, i)}
             /\ UNCHANGED <<log, applied, term, leaders, dead>>

----
\* Elections. A leaver may never learn that it lost its vote, so it yields as soon as its log makes that possible.
\* It takes the voters from its last entry, and the rest from whichever entry it has applied.
Yields(q) == \A i \in applied[q]..Len(log[q]) :
             LET a == log[q][i]  v == Last(q).v IN
             /\ q \in Last(q).leaving /\ a.floor = 2
             /\ \/ Rule("EarlyRule") /\ Size(v) = 2 /\ q \in v /\ (Staying(a) \cap a.down) \ v # {}
                \/ Size(v) = 1 /\ (Size(Staying(a)) >= 2 \/ Rule("SoleRule"))
Grants(q, n) == /\ Rule("LogRule") => Geq(n, q)
                /\ (Rule("IgnoreRule") /\ q # n /\ Yields(q)) => n \in Last(q).v
Supporters(n) == {q \in Running : Grants(q, n)}
\* Members that may have exited in order. They may also keep running, unaware of their removal.
Departed == UNION {End(c).gone \cup (IF Rule("ExitRule") THEN {} ELSE End(c).leaving) : c \in committed}
Crashes(D) == Size(IF Reuse THEN D \ Departed ELSE D)
\* A crashed node behaves like a silent one until an election relies on its death, so deaths are deferred to then.
Deaths == {D \in SUBSET Nodes : dead \subseteq D /\ Crashes(D) <= MaxCrash}
\* Survivors wait neither for members without a log, nor for those whose removal is in the candidate's log.
Party(n, D) == LET all == ((IF Rule("MemberRule") THEN Last(n).m ELSE Last(n).v \cup {n}) \cap Running) \ D
               IN IF Rule("ProofRule") THEN all ELSE {n}
MayRally(n, D) == LET Q == Party(n, D) IN
                  /\ n \in Q \ D /\ ~Majority(Q, Last(n).v) /\ (Rule("YieldRule") => ~Yields(n))
                  /\ \A q \in Q : Grants(q, n)
                  /\ Rule("HearRule") => \A q \in Running \ D : q \in Last(n).m \cup Last(n).gone
Win(n, Q, v, D) ==
  LET t == Greatest({term[q] : q \in Q}) + 1 IN
  /\ t <= MaxTerm /\ term' = [q \in Nodes |-> IF q \in Q THEN t ELSE term[q]]
  /\ log' = [q \in Nodes |-> IF q \in D THEN <<>> ELSE IF q # n THEN log[q]
                             ELSE Append(log[n], [Last(n) EXCEPT !.t = t, !.by = n, !.v = v])]
  /\ leaders' = (leaders \ (Q \cup D)) \cup {n} /\ dead' = D /\ UNCHANGED <<applied, committed>>
Elect(n) == \E Q \in SUBSET (Supporters(n) \cap Last(n).v) :
            n \in Q /\ Size(Q) = (Size(Last(n).v) \div 2) + 1 /\ Win(n, Q, Last(n).v, dead)
Rest(n) == \E D \in Deaths : /\ MayRally(n, D)
                             /\ \E v \in SUBSET Party(n, D) : /\ n \in v /\ (Size(v) >= Last(n).floor \/ v = Party(n, D))
                                                              /\ Win(n, Party(n, D), v, D)

Next == \/ \E n \in leaders : Propose(n) \/ Commit(n) \/ \E q \in Nodes \ {n} : Copy(n, q)
        \/ \E n \in Running : term[n] < MaxTerm /\ Len(log[n]) < MaxLog /\ (Elect(n) \/ Rest(n))
Spec == Init /\ [][Next]_vars

----
\* The invariants also cover the next election, even if it would exceed MaxTerm or MaxLog.
MayWin(n, D) == (n \in Last(n).v /\ Majority(Supporters(n), Last(n).v)) \/ MayRally(n, D)
Behind(c) == {n \in Running : ~IsPrefix(c, log[n])}
\* Under a floor of two, one crash loses no committed entry. So there is one history, as Slot.tla assumes.
OneCrash == (Crashes(dead) <= 1 /\ \A c \in committed : End(c).floor = 2) =>
            /\ Size(committed) = 1
            /\ \A c \in committed : \A D \in Deaths : Crashes(D) <= 1 => \A n \in Behind(c) : ~MayWin(n, D)
\* After any number of crashes, a new leader has every committed entry that a running member has.
OneGroup == \A c \in committed : \A D \in Deaths : \A n \in Behind(c) :
            MayWin(n, D) => \A q \in (End(c).m \cap Running) \ D : \A i \in 1..Len(c) :
                            Same(c, log[q], i) => Same(c, log[n], i)
\* Orderly exits leave a majority of the voters.
VotesStay == \A c \in committed : dead = {} => Majority(Nodes \ Departed, End(c).v)
\* Only scaling to one node lowers the floor.
FloorStays == \A c \in committed : \A i \in 2..Len(c) : c[i].floor < c[i - 1].floor => Size(Staying(c[i])) = 1
====
