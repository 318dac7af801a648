# SingleOwner: the registrar did not know the session on n0, and granted the id to n1. That session ended first, so the older one stayed.
nodes 3
stall n0
c0 connects to n0 v5 clean
c1 connects to n0 v5 clean
c2 connects to n0 v5 clean
c3 connects to n0 v5 clean
heal
c0 connects to n1 v5 clean
c0 leaves
c1 connects to n1 v5 clean
c1 leaves
c2 connects to n1 v5 clean
c2 leaves
c3 connects to n1 v5 clean
c3 leaves
