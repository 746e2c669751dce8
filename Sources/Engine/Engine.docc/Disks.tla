---- MODULE Disks ----
\* Synced writes of one partition across roster changes, disk handovers and resumes. Models.md explains the rules.
\*
\* A Raft commit is one step, and the owner has every write of its run. A run is named by the generation in which it resumed, which
\* is also its epoch. A log is the sequence of its records' epochs.
\*
\* Crashes need no action: any run or directory may stop taking steps, and a directory may work for any run that its promise allows.
\* A run remembers the reports of directories that have left. A replacement disk is a directory that starts empty.
EXTENDS Integers, Sequences, FiniteSets
CONSTANTS Dirs, InitRoster, InitDisks,
          Rosters, DiskSets,  \* the sets that a run may choose
          CopyOnly,           \* directories that sync no further manifests, to bound a scenario
          MaxGen, MaxResumes, MaxWrites, MaxRosterChanges, MaxDiskChanges,
          Features,           \* any of "release", "raise" and "abandon"
          Without
VARIABLES promise, manifest, copy,  \* what each directory has synced
          run,                      \* what each run has in memory
          used,                     \* counters for the bounds
          confirmed                 \* the logs that end in a confirmed write
vars == <<promise, manifest, copy, run, used, confirmed>>
View == vars
Rule(name) == name \notin Without

Runs == DOMAIN run
NoCopy == <<0>>
NoManifest == [gen |-> 0, index |-> 0, roster |-> {}, formerRosters |-> {}, disks |-> {}]
ManifestOf(t) == [gen |-> t.gen, index |-> t.index, roster |-> t.roster, formerRosters |-> t.formerRosters, disks |-> t.disks]
HasMajority(Q, S) == 2 * Cardinality(Q \cap S) > Cardinality(S)
AllRosters(t) == {t.roster} \cup t.formerRosters
HasQuorum(Q, t) == \A R \in AllRosters(t) : HasMajority(Q, R)
IsPrefix(a, b) == Len(a) <= Len(b) /\ \A i \in 1..Len(a) : a[i] = b[i]
LastEpoch(log) == IF log = <<>> THEN 0 ELSE log[Len(log)]
IsFurther(a, b) == LastEpoch(a) > LastEpoch(b) \/ (LastEpoch(a) = LastEpoch(b) /\ Len(a) > Len(b))
IsNewer(a, b) == a.gen > b.gen \/ (a.gen = b.gen /\ a.index > b.index)
Holders(t, offset) == {d \in Dirs : t.saved[d] >= offset}
Serves(t) == t.disks # {} /\ t.formerDisks # {{}}
Use(counter, bound) == used[counter] < bound /\ used' = [used EXCEPT ![counter] = @ + 1]

NewRun(gen, roster, formerRosters, proposed, log) ==
  [gen |-> gen, index |-> 0, roster |-> roster, formerRosters |-> formerRosters, log |-> log, disks |-> {},
   formerDisks |-> {},            \* contains the former disk set while a change is pending
   proposed |-> proposed,         \* the disk set that the owner is about to request
   proposedAt |-> Len(log),       \* the end of the log when the owner began to require that set
   rosterReports |-> {},          \* the directories that have reported a manifest with the pending roster change
   diskReports |-> {},            \* the same for the pending change of the disk set
   saved |-> [d \in Dirs |-> -1]] \* the offset that each directory has reported

Init == LET first == [NewRun(1, InitRoster, {}, {}, <<>>) EXCEPT
                        !.disks = InitDisks, !.saved = [d \in Dirs |-> IF d \in InitDisks THEN 0 ELSE -1]]
            members == InitRoster \cup InitDisks
        IN /\ run = [r \in {1} |-> first]
           /\ promise = [d \in Dirs |-> [gen |-> 1, run |-> 1]]
           /\ manifest = [d \in Dirs |-> IF d \in members THEN ManifestOf(first) ELSE NoManifest]
           /\ copy = [d \in Dirs |-> IF d \in InitDisks THEN <<>> ELSE NoCopy]
           /\ used = [resumes |-> 0, writes |-> 0, rosters |-> 0, disks |-> 0, abandoned |-> {}]
           /\ confirmed = {}

----
\* Directories

MayJoin(d, r) == promise[d].run = r \/ promise[d].gen < run[r].gen
Promise(Q, gen, r) == promise' = [d \in Dirs |-> IF d \in Q THEN [gen |-> gen, run |-> r] ELSE promise[d]]
Join(d, r) == MayJoin(d, r) /\ Promise(IF Rule("JoinRule") THEN {d} ELSE {}, run[r].gen, r)

SyncManifest(d, r) == LET t == run[r] IN
  /\ d \notin CopyOnly
  /\ Rule("ManifestRule") => t.disks # {}
  /\ MayJoin(d, r) /\ Promise({d}, t.gen, r)
  /\ manifest' = [manifest EXCEPT ![d] = ManifestOf(t)]
  /\ run' = [run EXCEPT ![r].rosterReports = IF t.formerRosters = {} THEN {} ELSE @ \cup {d},
                        ![r].diskReports = IF t.formerDisks = {} THEN {} ELSE @ \cup {d}]
  /\ UNCHANGED <<copy, used>>

Save(d, r) == LET t == run[r] IN
  /\ d \in t.disks \cup t.proposed \cup UNION t.formerDisks
  /\ Join(d, r)
  /\ copy' = [copy EXCEPT ![d] = t.log]
  /\ run' = [run EXCEPT ![r].saved[d] = Len(t.log)]
  /\ UNCHANGED <<manifest, used>>

Release(d, r) == LET t == run[r] IN
  /\ "release" \in Features /\ copy[d] # NoCopy /\ d \notin t.disks
  /\ Rule("ReleaseRule") => t.formerDisks = {}
  /\ Rule("RetainRule") => t.disks # {}
  /\ Rule("DismissRule") => d \notin t.proposed
  /\ Join(d, r)
  /\ copy' = [copy EXCEPT ![d] = NoCopy]
  /\ run' = IF Rule("DismissRule") THEN [run EXCEPT ![r].saved[d] = -1] ELSE run
  /\ UNCHANGED <<manifest, used>>

----
\* Runs

\* A run may append before it serves, which covers records that no client wrote.
Write(r) == Use("writes", MaxWrites) /\ run' = [run EXCEPT ![r].log = Append(@, r)]

Required(t) == {t.disks}
  \cup {S \in t.formerDisks : IF S = {} THEN Rule("FirstRule") ELSE Rule("FormerRule")}
  \cup (IF t.proposed # {} /\ Rule("ProposedRule") THEN {t.proposed} ELSE {})
Confirmable(r, t) == {SubSeq(t.log, 1, i) : i \in {j \in 1..Len(t.log) :
  /\ Rule("EpochRule") => t.log[j] = r
  /\ \A S \in Required(t) : HasMajority(Holders(t, j), S)}}

ProposeDisks(r, S) == LET t == run[r] IN
  /\ S # t.disks /\ S # t.proposed /\ Use("disks", MaxDiskChanges)
  /\ run' = [run EXCEPT ![r].proposed = S, ![r].proposedAt = Len(t.log)]

ChangeDisks(r) == LET t == run[r] IN
  /\ t.proposed # {}
  /\ Rule("OneHandoverRule") => t.formerDisks = {}
  /\ HasMajority(Holders(t, IF Rule("CatchUpRule") THEN t.proposedAt ELSE 0), t.proposed)
  /\ run' = [run EXCEPT ![r] = [t EXCEPT !.index = @ + 1, !.disks = t.proposed, !.formerDisks = {t.disks},
                                         !.diskReports = {}, !.proposed = {}, !.proposedAt = 0]]
  /\ UNCHANGED used

\* A resume ignores the former disk set, so this step needs no new manifest.
FinishDisks(r) ==
  /\ run[r].formerDisks # {} /\ HasQuorum(run[r].diskReports, run[r])
  /\ run' = [run EXCEPT ![r].formerDisks = {}, ![r].diskReports = {}]
  /\ UNCHANGED used

\* The manifest that ended the previous change need not be durable.
ChangeRoster(r, R) == LET t == run[r] IN
  /\ R # t.roster /\ Use("rosters", MaxRosterChanges)
  /\ Rule("OneRosterRule") => t.formerRosters = {}
  /\ run' = [run EXCEPT ![r] = [t EXCEPT !.index = @ + 1, !.roster = R, !.rosterReports = {},
                                         !.formerRosters = IF Rule("JointRule") THEN {t.roster} ELSE {}]]

FinishRoster(r) ==
  /\ run[r].formerRosters # {} /\ HasQuorum(run[r].rosterReports, run[r])
  /\ run' = [run EXCEPT ![r].index = @ + 1, ![r].formerRosters = {}, ![r].rosterReports = {}]
  /\ UNCHANGED used

\* A run raises its generation to admit a directory with a higher promise. The epoch stays.
Raise(r, gen) ==
  /\ "raise" \in Features /\ gen > run[r].gen
  /\ \E d \in Dirs : ~MayJoin(d, r) /\ promise[d].gen < gen
  /\ IF Rule("RaiseRule")
     THEN \E Q \in SUBSET {d \in Dirs : promise[d].gen < gen /\ ~IsNewer(manifest[d], run[r])} :
            /\ Rule("MemberRule") => \A d \in Q : MayJoin(d, r)
            /\ HasQuorum(Q, run[r]) /\ Promise(Q, gen, r)
     ELSE UNCHANGED promise
  /\ run' = [run EXCEPT ![r].gen = gen]
  /\ UNCHANGED <<manifest, copy, used>>

----
\* Resuming with the offers of the directories Q

Manifests(Q) == {m \in {manifest[d] : d \in Q} :
  /\ Rule("NewestRule") => \A d \in Q : ~IsNewer(manifest[d], m)
  /\ IF Rule("RosterRule") THEN HasMajority(Q, m.roster) ELSE Q \cap m.roster # {}
  /\ Rule("FormerRosterRule") => \A R \in m.formerRosters : HasMajority(Q, R)}
Intact(Q) == {d \in Q : copy[d] # NoCopy}
Resumable(Q) == {m \in Manifests(Q) :
  IF Rule("WitnessRule") THEN ~HasMajority(Dirs \ Intact(Q), m.disks) ELSE Intact(Q) # {}}
Furthest(Q) == LET logs == {copy[d] : d \in Intact(Q)} \cup {<<>>} IN CHOOSE a \in logs : \A b \in logs : ~IsFurther(b, a)
MayPromise(gen) == {d \in Dirs : promise[d].gen < gen}

\* The new run keeps the manifest's rosters, or starts with all of them as former rosters. Unique justifies `gen \notin Runs`.
Resume(gen) ==
  /\ used.resumes < MaxResumes /\ gen \notin Runs
  /\ \E Q \in SUBSET MayPromise(gen) : \E m \in Resumable(Q) : \E S \in DiskSets :
     \E R \in {m.roster} \cup (IF used.rosters < MaxRosterChanges THEN Rosters ELSE {}) :
       LET former == IF Rule("InheritRule") THEN AllRosters(m) \ {R} ELSE {} IN
       /\ Promise(IF Rule("PromiseRule") THEN Q ELSE {}, gen, gen)
       /\ run' = [r \in Runs \cup {gen} |-> IF r = gen THEN NewRun(gen, R, former, S, Furthest(Q)) ELSE run[r]]
       /\ used' = [used EXCEPT !.resumes = @ + 1, !.rosters = IF R = m.roster THEN @ ELSE @ + 1]
  /\ UNCHANGED <<manifest, copy>>

\* A directory syncs a promise for a resume that never completes.
Abandon(d) ==
  /\ "abandon" \in Features /\ used.abandoned = {} /\ promise[d].gen < MaxGen
  /\ Promise({d}, promise[d].gen + 1, 0)
  /\ used' = [used EXCEPT !.abandoned = {d}]
  /\ UNCHANGED <<manifest, copy, run>>

Step == \/ \E r \in Runs, d \in Dirs : SyncManifest(d, r) \/ Save(d, r) \/ Release(d, r)
        \/ /\ \E r \in Runs : \/ Write(r) \/ ChangeDisks(r) \/ FinishDisks(r) \/ FinishRoster(r)
                              \/ \E S \in DiskSets : ProposeDisks(r, S)
                              \/ \E R \in Rosters : ChangeRoster(r, R)
           /\ UNCHANGED <<promise, manifest, copy>>
        \/ \E gen \in 2..MaxGen : Resume(gen) \/ \E r \in Runs : Raise(r, gen)
        \/ \E d \in Dirs : Abandon(d)
\* Every write is confirmed as early as the rules allow.
Next == Step /\ confirmed' = confirmed \cup UNION {Confirmable(r, run'[r]) : r \in DOMAIN run'}
Spec == Init /\ [][Next]_vars

----
\* Invariants

\* The second condition covers one resume beyond the bounds.
NoLoss == \A log \in confirmed :
  /\ \A r \in Runs : r > LastEpoch(log) /\ Serves(run[r]) => IsPrefix(log, run[r].log)
  /\ \A Q \in SUBSET Dirs : Resumable(Q) # {} => IsPrefix(log, Furthest(Q))
Agree == \A a, b \in confirmed : IsPrefix(a, b) \/ IsPrefix(b, a)
Recoverable == \A m \in {manifest[d] : d \in Dirs} :
  HasQuorum({d \in Dirs : ~IsNewer(manifest[d], m)}, m) => HasMajority(Intact(Dirs), m.disks)
Unique == \A r \in Runs : \A Q \in SUBSET MayPromise(run[r].gen) : Resumable(Q) = {}

\* TLC must violate these two, which shows that the rules allow progress.
NeverMoves == ~\E r \in Runs \ {1} :
  /\ {<<1>>, <<1, r>>} \subseteq confirmed
  /\ InitRoster \notin AllRosters(run[r]) /\ \E d \in InitDisks : copy[d] = NoCopy
NeverRejoins == ~\E d \in used.abandoned : manifest[d].gen > 1 /\ promise[d].run = 1 /\ copy[d] \in confirmed
====
