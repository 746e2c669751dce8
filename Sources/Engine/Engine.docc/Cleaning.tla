---- MODULE Cleaning ----
\* What cleaning may take out of a partition's log. Slot.tla has logs without gaps; this model has the records of one key, which are
\* cleaned away at every node at any time, while the owner copies its log, fails, and members leave and come back. What Slot.tla
\* shows is taken for granted here: fence, choice and activation are one step, and S is what the control plane has.
\*
\* log[n]: all that n's log stands for, <<epoch, op, is it a value>>; has[n]: the offsets whose records are still there. com[n]: a
\* majority holds the log up to here, as far as n knows; top: what a majority ever held. gone[n]: removals up to here may be gone.
\* copy[n]: the stream that n takes began with an empty log. next[q], acked[q]: what the owner has sent q, and what q has taken of
\* it; next[q] = 0: no stream. net[q]: the range that is on its way to q. That the owner hears late of what q has only has it do
\* things later, so it isn't in the model. Puts, Removals: the numbers of the writes that may be of each kind.
\*
\* Actions: Write, Commit, Forget, Start, Send, Take, Expand, Shrink, Fence. Rules, which Without switches off:
\*   VictimRule  what a record replaced stays until a majority holds that record
\*   FloorRule   a removal stays until each follower was sent it, and members of S have it
\*   KeptRule    whoever ends before a removal that is gone begins with an empty log
\*   ToldRule    a newcomer is told which removals are gone at the owner, and counts them as gone too
\*   GapRule     if the owner is of a version that doesn't tell (Tells is FALSE), all gaps in what it sends count as such
EXTENDS Naturals, Sequences, FiniteSets
CONSTANTS Nodes, InitS, MaxEp, MaxOps, Puts, Removals, Tells, Without
VARIABLES ep, own, S, log, has, com, gone, copy, next, acked, net, ops, top
vars == <<ep, own, S, log, has, com, gone, copy, next, acked, net, ops, top>>
View == vars
Rule(name) == name \notin Without
Greatest(I) == IF I = {} THEN 0 ELSE CHOOSE i \in I : \A j \in I : j <= i
Least(I) == CHOOSE i \in I : \A j \in I : j >= i
Quiet == [first |-> 0, end |-> 0, com |-> 0, recs |-> {}]
Last(n) == Len(log[n])
Majority(T) == (Cardinality(T) \div 2) + 1
\* Of these records those that aren't dead: a value is, once a record that replaced it can't be taken back any more.
Alive(h, l, c) == {i \in h : ~(l[i][3] /\ \E j \in h : j > i /\ (Rule("VictimRule") => j <= c))}
\* The key's value by the whole log, and by what is left of it; 0 if there is none.
Value(n, I) == LET i == Greatest(I) IN IF i = 0 THEN 0 ELSE IF log[n][i][3] THEN log[n][i][2] ELSE 0
Truth(n) == Value(n, 1..Last(n))
Shown(n) == Value(n, has[n])

Init == /\ ep = 1 /\ own = 1 /\ S = InitS /\ log = [n \in Nodes |-> <<>>] /\ has = [n \in Nodes |-> {}]
        /\ com = [n \in Nodes |-> 0] /\ gone = [n \in Nodes |-> 0] /\ copy = [n \in Nodes |-> FALSE]
        /\ next = [n \in Nodes |-> 0] /\ acked = [n \in Nodes |-> 0] /\ net = [n \in Nodes |-> Quiet] /\ ops = 0 /\ top = 0
Write(isPut) == /\ ops < MaxOps /\ ops' = ops + 1 /\ ops' \in (IF isPut THEN Puts ELSE Removals)
                /\ log' = [log EXCEPT ![own] = Append(@, <<ep, ops + 1, isPut>>)]
                /\ has' = [has EXCEPT ![own] = Alive(@ \cup {Last(own) + 1}, log'[own], com[own])]
                /\ UNCHANGED <<ep, own, S, com, gone, copy, next, acked, net, top>>
Commit(i) == /\ i \in (com[own] + 1)..Last(own) /\ Cardinality({q \in S : q = own \/ acked[q] >= i}) >= Majority(S)
             /\ com' = [com EXCEPT ![own] = i] /\ has' = [has EXCEPT ![own] = Alive(@, log[own], i)] /\ top' = Greatest({top, i})
             /\ UNCHANGED <<ep, own, S, log, gone, copy, next, acked, net, ops>>
\* The owner forgets a removal, or another node one that a majority holds.
Floor(n) == Least({com[n] + 1} \cup (IF n # own \/ ~Rule("FloorRule") THEN {} ELSE
            {acked[q] + 1 : q \in S \ {own}} \cup {next[q] : q \in {r \in Nodes \ S : next[r] > 0}}))
Forget(n, i) == /\ i \in has[n] /\ ~log[n][i][3] /\ i < Floor(n)
                /\ has' = [has EXCEPT ![n] = @ \ {i}] /\ gone' = [gone EXCEPT ![n] = Greatest({@, i})]
                /\ UNCHANGED <<ep, own, S, log, com, copy, next, acked, net, ops, top>>

\* A stream begins, for the first time or because something was lost: the follower takes back what the owner doesn't have, and goes on
\* behind that, or begins anew where a removal may be gone that it lacks. A member of S can't; it is left without a stream.
Common(q) == Greatest({i \in 1..Last(q) : i <= Last(own) /\ SubSeq(log[q], 1, i) = SubSeq(log[own], 1, i)})
Start(q) == LET c == Common(q)
                fits == ~Rule("KeptRule") \/ c = 0 \/ c >= gone[own]
                from == IF fits THEN c ELSE 0
            IN /\ q # own /\ (fits \/ q \notin S)
               /\ log' = [log EXCEPT ![q] = SubSeq(@, 1, from)] /\ has' = [has EXCEPT ![q] = @ \cap 1..from]
               /\ com' = [com EXCEPT ![q] = IF fits THEN @ ELSE 0]
               /\ gone' = [gone EXCEPT ![q] = IF from > 0 THEN @ ELSE IF Tells /\ Rule("ToldRule") THEN gone[own] ELSE 0]
               /\ copy' = [copy EXCEPT ![q] = from = 0]
               /\ next' = [next EXCEPT ![q] = from + 1] /\ acked' = [acked EXCEPT ![q] = from] /\ net' = [net EXCEPT ![q] = Quiet]
               /\ UNCHANGED <<ep, own, S, ops, top>>
Send(q, e) == /\ next[q] > 0 /\ net[q] = Quiet /\ e \in next[q]..Last(own)
              /\ net' = [net EXCEPT ![q] = [first |-> next[q], end |-> e, com |-> com[own], recs |-> has[own] \cap next[q]..e]]
              /\ next' = [next EXCEPT ![q] = e + 1]
              /\ UNCHANGED <<ep, own, S, log, has, com, gone, copy, acked, ops, top>>
Take(q) == LET m == net[q] IN
           /\ m # Quiet /\ net' = [net EXCEPT ![q] = Quiet] /\ acked' = [acked EXCEPT ![q] = m.end]
           /\ log' = [log EXCEPT ![q] = @ \o SubSeq(log[own], m.first, m.end)]
           /\ com' = [com EXCEPT ![q] = Greatest({@, Least({m.com, m.end})})]
           /\ has' = [has EXCEPT ![q] = Alive(@ \cup m.recs, log'[q], com'[q])]
           /\ gone' = [gone EXCEPT ![q] = IF copy[q] /\ ~Tells /\ Rule("GapRule") THEN Greatest({@} \cup ((m.first..m.end) \ m.recs)) ELSE @]
           /\ UNCHANGED <<ep, own, S, copy, next, ops, top>>

Expand(q) == /\ q \notin S /\ next[q] > 0 /\ acked[q] = Last(own) /\ S' = S \cup {q}
             /\ UNCHANGED <<ep, own, log, has, com, gone, copy, next, acked, net, ops, top>>
Shrink(q) == /\ q \in S \ {own} /\ (\A r \in S \ {q, own} : acked[r] >= com[own]) /\ S' = S \ {q}
             /\ UNCHANGED <<ep, own, log, has, com, gone, copy, next, acked, net, ops, top>>
LE(n) == IF log[n] = <<>> THEN 0 ELSE log[n][Last(n)][1]
Geq(a, b) == LE(a) > LE(b) \/ (LE(a) = LE(b) /\ Last(a) >= Last(b))
Fence(c, R) == /\ ep < MaxEp /\ c \in R /\ R \subseteq S /\ Cardinality(R) + Majority(S) > Cardinality(S) /\ \A q \in R : Geq(c, q)
               /\ ep' = ep + 1 /\ own' = c /\ S' = {c}
               /\ next' = [n \in Nodes |-> 0] /\ acked' = [n \in Nodes |-> 0] /\ net' = [n \in Nodes |-> Quiet]
               /\ UNCHANGED <<log, has, com, gone, copy, ops, top>>
Next == \/ Write(TRUE) \/ Write(FALSE)
        \/ \E i \in 1..MaxOps : Commit(i) \/ \E n \in Nodes : Forget(n, i) \/ Send(n, i)
        \/ \E q \in Nodes : Start(q) \/ Take(q) \/ Expand(q) \/ Shrink(q)
        \/ \E c \in Nodes, R \in SUBSET Nodes : Fence(c, R)
Spec == Init /\ [][Next]_vars
\* What is left of a log shows what the whole log says, at the owner and at each follower that has what a majority holds: no removed
\* key comes back, and none is missing.
Exact == \A n \in Nodes : n = own \/ (next[n] > 0 /\ Last(n) >= top) => Shown(n) = Truth(n)
\* Nothing that a majority holds is taken back.
Kept == \A n \in Nodes : com[n] <= Last(n)
====
